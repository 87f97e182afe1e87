//! Appends short texts quickly.
//!
//! In a plugin, a copy of a variable length is a call of the host, and each round of a loop checks the time limit. So
//! these functions copy blocks of a fixed length, which may overlap or be cut afterwards.

const TEXT_BLOCK: usize = 32;

/// Beyond this length, the call of the host is faster.
const SHORT_MAX: usize = 64;

/// A text that is prepared to be appended often.
pub(crate) struct Text {
    first: [u8; TEXT_BLOCK],
    /// The bytes of `first` that belong to the text.
    length: usize,
    rest: Box<[u8]>,
}

impl Text {
    pub(crate) fn new(text: &[u8]) -> Self {
        let (mut first, length) = ([0; TEXT_BLOCK], text.len().min(TEXT_BLOCK));
        first[..length].copy_from_slice(&text[..length]);
        Self { first, length, rest: text[length..].into() }
    }

    #[inline(always)]
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        append_front(&self.first, self.length, out);
        if !self.rest.is_empty() {
            out.extend_from_slice(&self.rest);
        }
    }
}

/// Appends the first `length` bytes of a block.
#[inline(always)]
pub(crate) fn append_front<const N: usize>(block: &[u8; N], length: usize, out: &mut Vec<u8>) {
    let end = out.len() + length;
    out.extend_from_slice(block);
    out.truncate(end);
}

#[inline(always)]
pub(crate) fn append(bytes: &[u8], out: &mut Vec<u8>) {
    match bytes.len() {
        0 => {}
        1 => out.push(bytes[0]),
        2..4 => append_ends::<2>(bytes, out),
        4..8 => append_ends::<4>(bytes, out),
        8..16 => append_ends::<8>(bytes, out),
        16..32 => append_ends::<16>(bytes, out),
        32..=SHORT_MAX => append_ends::<32>(bytes, out),
        _ => out.extend_from_slice(bytes),
    }
}

/// Appends N to 2 N bytes as two blocks that overlap. Inlined into a branch that it takes for rare, the compiler would
/// copy them with the general function.
#[inline(never)]
fn append_ends<const N: usize>(bytes: &[u8], out: &mut Vec<u8>) {
    if let (Some(first), Some(last)) = (bytes.first_chunk::<N>(), bytes.last_chunk::<N>()) {
        append_front(first, bytes.len() - N, out);
        out.extend_from_slice(last);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_length_is_appended() {
        for length in 0..70 {
            let (bytes, mut out) = (Vec::from_iter(1..=length), vec![0]);
            append(&bytes, &mut out);
            Text::new(&bytes).write(&mut out);
            assert_eq!(out, [&[0], &bytes[..], &bytes[..]].concat());
        }
    }
}
