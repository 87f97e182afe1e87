//! Numbers and bytes in the stores of a join with `within`. They are text, so that `millstream state` can show them.

/// The reason why a stored value can't be read.
pub(crate) const MALFORMED: &str = "it is not a value that builtin:join has written";

/// Appends a mark and a decimal number.
pub(crate) fn put_number(text: &mut Vec<u8>, mark: u8, mut number: u64) {
    let mut digits = [mark; 21];
    let mut start = digits.len() - 1;
    loop {
        digits[start] = b'0' + (number % 10) as u8;
        number /= 10;
        start -= 1;
        if number == 0 {
            return text.extend_from_slice(&digits[start..]);
        }
    }
}

/// Appends a mark and `LENGTH:BYTES`.
pub(crate) fn put_bytes(text: &mut Vec<u8>, mark: u8, bytes: &[u8]) {
    put_number(text, mark, bytes.len() as u64);
    text.push(b':');
    text.extend_from_slice(bytes);
}

/// The text that is not read yet. A function that does not find its mark reads nothing.
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn mark(&mut self, mark: u8) -> bool {
        let is_next = self.0.first() == Some(&mark);
        self.0 = &self.0[usize::from(is_next)..];
        is_next
    }

    pub(crate) fn number<N: TryFrom<u64>>(&mut self, mark: u8) -> Option<N> {
        if !self.mark(mark) {
            return None;
        }
        let mut number = 0_u64;
        while let [digit @ b'0'..=b'9', rest @ ..] = self.0 {
            number = number.wrapping_mul(10).wrapping_add(u64::from(digit - b'0'));
            self.0 = rest;
        }
        number.try_into().ok()
    }

    pub(crate) fn bytes(&mut self, mark: u8) -> Option<&'a [u8]> {
        let length: usize = self.number(mark)?;
        self.0 = self.0.strip_prefix(b":")?;
        self.0.split_off(..length)
    }

    /// Reads the name of a topic and the colon behind it.
    pub(crate) fn topic(&mut self) -> Option<&'a str> {
        let (name, rest) = self.0.split_at(self.0.iter().position(|byte| *byte == b':')?);
        self.0 = &rest[1..];
        str::from_utf8(name).ok()
    }
}
