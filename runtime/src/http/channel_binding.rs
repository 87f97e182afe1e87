//! Computes the channel binding `tls-server-end-point` of RFC 5929: the hash of the server's certificate, with the hash
//! function of the certificate's signature.

use sha2::{Digest as _, Sha256, Sha384, Sha512};

/// The beginnings of object identifiers, in DER. One more byte names the algorithm.
const RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01];
const ECDSA: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x03];
const SHA_2: &[u8] = &[0x60, 0x86, 0x48, 0x01, 0x65, 0x03, 0x04, 0x02];
/// RSASSA-PSS, whose parameters begin with the hash function.
const PSS: u8 = 10;

/// Returns `None` if the signature names no hash function, or one that is older than SHA-256.
pub(super) fn end_point_hash(certificate: &[u8]) -> Option<Vec<u8>> {
    let (fields, _) = element(certificate)?;
    let (_signed, rest) = element(fields)?;
    let (algorithm, _) = element(rest)?;
    let (mut name, parameters) = element(algorithm)?;
    if name.split_last() == Some((&PSS, RSA)) {
        // The sequence of the parameters, its field 0, and the sequence of the hash function enclose the name.
        name = (0..4).try_fold(parameters, |outer, _| Some(element(outer)?.0))?;
    }
    match name.split_last()? {
        (11, RSA) | (2, ECDSA) | (1, SHA_2) => Some(Sha256::digest(certificate).to_vec()),
        (12, RSA) | (3, ECDSA) | (2, SHA_2) => Some(Sha384::digest(certificate).to_vec()),
        (13, RSA) | (4, ECDSA) | (3, SHA_2) => Some(Sha512::digest(certificate).to_vec()),
        _ => None,
    }
}

/// Returns the content of the first element of DER, and the bytes after it.
fn element(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let [_tag, first, rest @ ..] = bytes else { return None };
    let (length, rest) = match *first {
        short @ 0..=0x7f => (usize::from(short), rest),
        long @ 0x81..=0x83 => {
            let (digits, rest) = rest.split_at_checked(usize::from(long - 0x80))?;
            (digits.iter().fold(0, |length, digit| (length << 8) | usize::from(*digit)), rest)
        }
        _ => return None,
    };
    rest.split_at_checked(length)
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, SignatureAlgorithm};

    use super::*;

    fn certificate(algorithm: &'static SignatureAlgorithm) -> Vec<u8> {
        let key = KeyPair::generate_for(algorithm).unwrap();
        CertificateParams::new(["db".to_owned()]).unwrap().self_signed(&key).unwrap().der().to_vec()
    }

    #[test]
    fn the_hash_function_is_that_of_the_signature() {
        let (p256, p384) =
            (certificate(&rcgen::PKCS_ECDSA_P256_SHA256), certificate(&rcgen::PKCS_ECDSA_P384_SHA384));
        assert_eq!(end_point_hash(&p256), Some(Sha256::digest(&p256).to_vec()));
        assert_eq!(end_point_hash(&p384), Some(Sha384::digest(&p384).to_vec()));
        assert_eq!(end_point_hash(&certificate(&rcgen::PKCS_ED25519)), None);
        assert!((0..p256.len()).all(|length| end_point_hash(&p256[..length]).is_none()));
    }

    #[test]
    fn rsa_names_its_hash_function_directly_or_in_parameters() {
        let der = |tag: u8, content: &[u8]| [&[tag, content.len() as u8][..], content].concat();
        let name = |family: &[u8], last: u8| der(0x06, &[family, &[last]].concat());
        let signed_with = |algorithm: &[u8]| der(0x30, &[der(0x30, &[]), der(0x30, algorithm)].concat());
        let plain = signed_with(&name(RSA, 11));
        assert_eq!(end_point_hash(&plain), Some(Sha256::digest(&plain).to_vec()));
        let parameters = der(0x30, &der(0xa0, &der(0x30, &name(SHA_2, 3))));
        let pss = signed_with(&[name(RSA, PSS), parameters].concat());
        assert_eq!(end_point_hash(&pss), Some(Sha512::digest(&pss).to_vec()));
    }
}
