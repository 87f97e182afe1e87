//! The limit of arrays and objects inside each other.

/// Most arrays and objects inside each other in the JSON of a record.
pub const JSON_LEVELS_MAX: usize = 128;

/// Rejects JSON that is nested more than [`JSON_LEVELS_MAX`] levels deep. It reads no further than that level, and
/// leaves other mistakes to the parser.
pub fn check(json: &[u8]) -> Result<(), String> {
    // Most values have too few brackets, and counting them is much faster than following the strings.
    let brackets = |part: &[u8]| part.iter().map(|byte| u8::from(byte | 0x20 == b'{')).sum::<u8>();
    let mut total = 0;
    let has_enough = json.len() > JSON_LEVELS_MAX
        && json.chunks(u8::MAX.into()).any(|part| {
            total += usize::from(brackets(part));
            total > JSON_LEVELS_MAX
        });
    if !has_enough || !matches!(json.trim_ascii_start().first(), Some(b'[' | b'{')) {
        return Ok(());
    }
    let (mut level, mut is_in_string, mut bytes) = (0_usize, false, json.iter());
    while let Some(byte) = bytes.next() {
        match (byte, is_in_string) {
            (b'"', _) => is_in_string = !is_in_string,
            (b'\\', true) => _ = bytes.next(),
            (b'[' | b'{', false) if level == JSON_LEVELS_MAX => {
                return Err(format!(
                    "the JSON is nested more than {JSON_LEVELS_MAX} levels deep: flatten it, or send the deep part as a string"
                ));
            }
            (b'[' | b'{', false) => level += 1,
            (b']' | b'}', false) => level = level.saturating_sub(1),
            _ => {}
        }
    }
    Ok(())
}
