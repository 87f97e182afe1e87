//! Hexadecimal text in lower case: the form in which hashes name plugins and keys.

pub(crate) use ::hex::encode;

/// The number of digits of a sha-256.
pub(crate) const SHA256_DIGITS: usize = 64;

/// True if the text has exactly this number of digits, and nothing else.
pub(crate) fn has_digits(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|byte| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte))
}

#[cfg(test)]
mod tests {
    use super::{encode, has_digits};

    #[test]
    fn only_lower_case_digits_of_the_right_number_are_accepted() {
        assert_eq!(encode([0, 0x1f, 0xff]), "001fff");
        assert!(has_digits("001fff", 6));
        for other in ["001ff", "001FFF", "001ffg", "../1ff"] {
            assert!(!has_digits(other, 6), "{other}");
        }
    }
}
