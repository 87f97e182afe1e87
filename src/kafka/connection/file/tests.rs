//! Files as people have them: from a cloud's console, from Kafka's documentation, and saved by an editor.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use super::*;

#[track_caller]
fn check(text: &str, expected: &[(&str, &str)]) {
    compare(&parse(text).unwrap(), expected);
}

#[track_caller]
fn compare(found: &[Setting], expected: &[(&str, &str)]) {
    let found: Vec<_> = found.iter().map(|found| (found.name.as_str(), found.value.as_str())).collect();
    assert_eq!(found, expected);
}

#[test]
fn a_file_of_librdkafka_is_taken_as_it_is() {
    check(
        r"
# Required connection configs for Kafka producer, consumer, and admin
bootstrap.servers=pkc-0000.europe-west1.gcp.example.com:9092
security.protocol=SASL_SSL
sasl.mechanisms=PLAIN
sasl.username=KEY
sasl.password=a\tb=c+d/e\\

# Best practice for higher availability in librdkafka clients prior to 1.7
session.timeout.ms=45000
client.id=python-client-1

# Required connection configs for Schema Registry
schema.registry.url=https://psrc-0000.example.com
basic.auth.credentials.source=USER_INFO
basic.auth.user.info=KEY:SECRET
",
        &[
            ("bootstrap.servers", "pkc-0000.europe-west1.gcp.example.com:9092"),
            ("security.protocol", "SASL_SSL"),
            ("sasl.mechanisms", "PLAIN"),
            ("sasl.username", "KEY"),
            ("sasl.password", r"a\tb=c+d/e\\"),
            ("session.timeout.ms", "45000"),
            ("client.id", "python-client-1"),
        ],
    );
}

#[test]
fn a_file_of_java_is_translated() {
    check(
        r#"
bootstrap.servers=pkc-0000.europe-west1.gcp.example.com\:9092
security.protocol=SASL_SSL
sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username='KEY' password='a\\\\b';
client.dns.lookup=use_all_dns_ips
acks=all
key.serializer=org.apache.kafka.common.serialization.StringSerializer
schema.registry.url=https://psrc-0000.example.com
"#,
        &[
            ("sasl.mechanisms", "PLAIN"),
            ("sasl.username", "KEY"),
            ("sasl.password", r"a\b"),
            ("bootstrap.servers", "pkc-0000.europe-west1.gcp.example.com:9092"),
            ("security.protocol", "SASL_SSL"),
        ],
    );
}

#[test]
fn a_login_with_scram_may_take_several_lines() {
    let dir = tempfile::tempdir().unwrap();
    let authorities = dir.path().join("ca.pem");
    fs::write(&authorities, "-----BEGIN CERTIFICATE-----\n").unwrap();
    let authorities = authorities.to_str().unwrap();
    check(
        &format!(
            "security.protocol=SASL_SSL
sasl.mechanism=SCRAM-SHA-512
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \\
    username=\"alice\" \\
    password=\"correct horse; battery=staple\";
ssl.truststore.type=PEM
ssl.truststore.location={authorities}
ssl.endpoint.identification.algorithm=
"
        ),
        &[
            ("sasl.username", "alice"),
            ("sasl.password", "correct horse; battery=staple"),
            ("ssl.ca.location", authorities),
            ("security.protocol", "SASL_SSL"),
            ("sasl.mechanisms", "SCRAM-SHA-512"),
            ("ssl.endpoint.identification.algorithm", "none"),
        ],
    );
}

#[test]
fn a_client_certificate_may_be_in_a_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let (pem, pkcs12) = (path("client.pem"), path("client.p12"));
    let (pem, pkcs12) = (pem.as_str(), pkcs12.as_str());
    fs::write(pem, "-----BEGIN PRIVATE KEY-----\n").unwrap();
    fs::write(pkcs12, b"\x30\x82\x0a\x2e\x02\x01\x03").unwrap();
    check(
        &format!(
            "security.protocol=SSL\nssl.keystore.type=PEM\nssl.keystore.location={pem}\nssl.key.password=x"
        ),
        &[
            ("ssl.certificate.location", pem),
            ("ssl.key.location", pem),
            ("security.protocol", "SSL"),
            ("ssl.key.password", "x"),
        ],
    );
    let store = format!("ssl.keystore.location={pkcs12}\nssl.keystore.password=x\n");
    let expected = [("ssl.keystore.location", pkcs12), ("ssl.keystore.password", "x")];
    check(&store, &expected);
    check(&format!("{store}ssl.keystore.type=PKCS12"), &expected);
}

#[test]
fn certificates_may_be_in_the_file_itself() {
    let certificate = "-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n";
    let key = "-----BEGIN PRIVATE KEY-----\nMIIE\n-----END PRIVATE KEY-----\n";
    check(
        r"
security.protocol=SSL
ssl.truststore.type=PEM
ssl.truststore.certificates=-----BEGIN CERTIFICATE----- \
    MIIB \
    -----END CERTIFICATE-----
ssl.keystore.type=PEM
ssl.keystore.certificate.chain=-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n
ssl.keystore.key=-----BEGIN PRIVATE KEY----- MIIE -----END PRIVATE KEY-----
",
        &[
            ("ssl.ca.pem", certificate),
            ("ssl.certificate.pem", certificate),
            ("ssl.key.pem", key),
            ("security.protocol", "SSL"),
        ],
    );
}

#[test]
fn one_file_can_serve_java_and_librdkafka() {
    let text = r#"
security.protocol=SASL_PLAINTEXT
sasl.mechanism=SCRAM-SHA-256
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="a" password="old";
sasl.username=a
sasl.password=new
"#;
    let settings = parse(text).unwrap();
    let last = |name: &str| settings.iter().rfind(|setting| setting.name == name).unwrap().value.as_str();
    assert_eq!((last("sasl.username"), last("sasl.password")), ("a", "new"));
}

#[test]
fn a_file_works_however_it_was_saved() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("client.properties");
    let text = "\u{feff}# saved by an editor\r\n! and changed by another\r\n\r\n  security.protocol = SASL_SSL \r\n\
                sasl.mechanism: SCRAM-SHA-256\r\nsasl.username = \"bob\"\r\nsasl.password='x \"y\" '";
    let expected = [
        ("security.protocol", "SASL_SSL"),
        ("sasl.mechanisms", "SCRAM-SHA-256"),
        ("sasl.username", "bob"),
        ("sasl.password", "x \"y\" "),
    ];
    fs::write(&path, text).unwrap();
    // Otherwise there would be a warning.
    fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
    compare(&read(&path).unwrap().0, &expected);
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(&path, utf16).unwrap();
    compare(&read(&path).unwrap().0, &expected);
}

#[test]
fn mistakes_have_a_line_and_no_secret() {
    let cases = [
        ("\nsasl.pasword=secret", "line 2: sasl.pasword: No such configuration property"),
        ("sasl.password secret", "line 1: write it as name=value"),
        ("=secret", "line 1: write it as name=value"),
        ("key.serializer=x\nsasl.password=\\u00g1secret", "line 2: \\u needs four hexadecimal digits"),
        ("security.protocol=SSL\nsasl.jaas.config=secret", "line 2: sasl.jaas.config: it is not a login"),
    ];
    for (text, start) in cases {
        let message = parse(text).unwrap_err().to_string();
        assert!(message.starts_with(start) && !message.contains("secret"), "{message}");
    }
}

#[test]
fn a_file_that_holds_no_settings_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("access.log");
    fs::write(&path, vec![b'#'; usize::try_from(FILE_BYTES_MAX).unwrap() + 1]).unwrap();
    let message = read(&path).unwrap_err().to_string();
    assert!(message.contains("access.log: it is larger than"), "{message}");
}
