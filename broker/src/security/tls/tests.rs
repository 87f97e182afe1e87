//! Keystores, kinds of certificates, and rotation, as a listener serves them.

use std::process::Command;

use millstream_base::testing::skip;
use openssl::asn1::Asn1Time;
use openssl::ec::{EcGroup, EcKey};
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkcs12::Pkcs12;
use openssl::pkey::{PKey, Private};
use openssl::rsa::Rsa;
use openssl::stack::Stack;
use openssl::symm::Cipher;
use openssl::x509::extension::{BasicConstraints, ExtendedKeyUsage, SubjectAlternativeName};
use openssl::x509::{X509, X509Name};
use tempfile::TempDir;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;

use super::*;
use crate::clock::SystemClock;
use crate::security::verifier::is_broker;
use crate::security::{PeerTls, explained};

const P256: Nid = Nid::X9_62_PRIME256V1;
const P521: Nid = Nid::SECP521R1;
const DAY_MS: i64 = 24 * 60 * 60 * 1000;

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Authority,
    /// For clients and servers, with its name among the alternative names.
    Plain,
    ServerOnly,
    Version1,
}

#[derive(Clone)]
struct Pair {
    certificate: X509,
    key: PKey<Private>,
}

impl Pair {
    fn new(name: &str, kind: Kind, curve: Nid, issuer: Option<&Pair>) -> Self {
        Self::with_key(name, kind, ec_key(curve), issuer, [-1, 100])
    }

    /// `days` are the first and the last day of its validity, from today on.
    fn with_key(name: &str, kind: Kind, key: PKey<Private>, issuer: Option<&Pair>, days: [i64; 2]) -> Self {
        let mut subject = X509Name::builder().unwrap();
        subject.append_entry_by_text("OU", "Streams").unwrap();
        subject.append_entry_by_text("CN", name).unwrap();
        let subject = subject.build();
        let [first, last] = days.map(|days| Asn1Time::from_unix((now_ms() + days * DAY_MS) / 1000).unwrap());
        let mut builder = X509::builder().unwrap();
        builder.set_subject_name(&subject).unwrap();
        builder
            .set_issuer_name(issuer.map_or(&*subject, |issuer| issuer.certificate.subject_name()))
            .unwrap();
        builder.set_not_before(&first).unwrap();
        builder.set_not_after(&last).unwrap();
        builder.set_pubkey(&key).unwrap();
        if kind != Kind::Version1 {
            builder.set_version(2).unwrap();
            let names = SubjectAlternativeName::new().dns(name).build(&builder.x509v3_context(None, None));
            builder.append_extension(names.unwrap()).unwrap();
        }
        match kind {
            Kind::Authority => {
                builder.append_extension(BasicConstraints::new().ca().build().unwrap()).unwrap()
            }
            Kind::ServerOnly => {
                builder.append_extension(ExtendedKeyUsage::new().server_auth().build().unwrap()).unwrap()
            }
            Kind::Plain | Kind::Version1 => {}
        }
        builder.sign(issuer.map_or(&key, |issuer| &issuer.key), MessageDigest::sha256()).unwrap();
        Self { certificate: builder.build(), key }
    }

    fn der(&self) -> CertificateDer<'static> {
        self.certificate.to_der().unwrap().into()
    }

    fn certificate_pem(&self) -> String {
        String::from_utf8(self.certificate.to_pem().unwrap()).unwrap()
    }

    fn key_pem(&self) -> String {
        String::from_utf8(self.key.private_key_to_pem_pkcs8().unwrap()).unwrap()
    }

    fn pem(&self) -> String {
        self.certificate_pem() + &self.key_pem()
    }
}

fn now_ms() -> i64 {
    SystemClock::shared().wall_ms()
}

fn ec_key(curve: Nid) -> PKey<Private> {
    PKey::from_ec_key(EcKey::generate(&EcGroup::from_curve_name(curve).unwrap()).unwrap()).unwrap()
}

/// A directory with the files `keystore` and `truststore`.
struct Stores(TempDir);

impl Stores {
    fn new(keystore: impl AsRef<[u8]>, truststore: impl AsRef<[u8]>) -> Self {
        let stores = Self(tempfile::tempdir().unwrap());
        stores.write("keystore", keystore);
        stores.write("truststore", truststore);
        stores
    }

    /// Replaces the file by another one, so that the change shows however coarse the file system's clock is.
    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.path("new"), content).unwrap();
        fs::rename(self.path("new"), self.path(name)).unwrap();
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    fn config(&self, more: &[(&str, &str)]) -> BrokerConfig {
        let (keystore, truststore) = (self.path("keystore"), self.path("truststore"));
        let files = [("ssl.keystore.location", &*keystore), ("ssl.truststore.location", &*truststore)];
        BrokerConfig::from_flags(&[&files[..], more].concat()).unwrap()
    }

    fn open(&self) -> ListenerTls {
        ListenerTls::open(self.config(&[("ssl.client.auth", "required")])).unwrap()
    }

    fn error(&self, more: &[(&str, &str)]) -> String {
        ListenerTls::open(self.config(more)).map(drop).unwrap_err().to_string()
    }
}

/// Connects to the host `node` with TLS 1.2 and 1.3. `shown` is the client's chain in PEM, with its key. Returns the
/// server's certificate, or the error of the side that refused.
async fn connect(tls: &ListenerTls, trusted: &Pair, shown: &str) -> Result<CertificateDer<'static>, String> {
    let mut results = Vec::new();
    for version in [&TLS12, &TLS13] {
        let trust = Arc::new(Trust::new(vec![trusted.der()], "").unwrap());
        let identity = Identity::from_keystore(shown.as_bytes(), Passwords::default(), "").unwrap();
        let client = ClientConfig::builder_with_provider(Arc::new(millstream_auth::crypto_provider()))
            .with_protocol_versions(&[version])
            .unwrap()
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(Verifier::new(trust, ExpectedName::Host)))
            .with_client_cert_resolver(identity.resolver());
        let (near, far) = tokio::io::duplex(1 << 16);
        let connecting =
            TlsConnector::from(Arc::new(client)).connect(ServerName::try_from("node").unwrap(), near);
        results.push(match tokio::join!(connecting, tls.acceptor().accept(far)) {
            (Ok(stream), Ok(_)) => Ok(stream.get_ref().1.peer_certificates().unwrap()[0].clone()),
            (_, Err(error)) if !error.to_string().contains("alert") => Err(explained(error).to_string()),
            (client, _) => Err(explained(client.map(drop).unwrap_err()).to_string()),
        });
    }
    assert_eq!(results[0], results[1]);
    results.remove(0)
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{text}");
}

#[tokio::test]
async fn both_sides_may_have_version_1_p_521_or_a_self_signed_certificate() {
    for (root_kind, root_curve) in [(Kind::Authority, P256), (Kind::Authority, P521), (Kind::Version1, P256)]
    {
        let root = Pair::new("root", root_kind, root_curve, None);
        for (kind, curve) in
            [(Kind::Plain, P256), (Kind::Plain, P521), (Kind::Version1, P256), (Kind::Version1, P521)]
        {
            let [node, alice] = ["node", "alice"].map(|name| Pair::new(name, kind, curve, Some(&root)));
            let tls = Stores::new(node.pem(), root.certificate_pem()).open();
            assert_eq!(connect(&tls, &root, &alice.pem()).await, Ok(node.der()));
        }
    }
    for kind in [Kind::Authority, Kind::Plain, Kind::Version1] {
        let [node, alice, stranger] =
            ["node", "alice", "alice"].map(|name| Pair::new(name, kind, P256, None));
        let tls = Stores::new(node.pem(), alice.certificate_pem()).open();
        assert_eq!(connect(&tls, &node, &alice.pem()).await, Ok(node.der()));
        assert!(connect(&tls, &node, &stranger.pem()).await.is_err());
        assert_has(&connect(&tls, &alice, &alice.pem()).await.unwrap_err(), "is self-signed");
    }
}

#[tokio::test]
async fn only_authorities_sign_and_only_valid_certificates_pass() {
    let [root, other] = ["root", "root"].map(|name| Pair::new(name, Kind::Authority, P256, None));
    let node = Pair::new("node", Kind::Plain, P256, Some(&root));
    let bob = Pair::new("bob", Kind::Plain, P256, None);
    let tls = Stores::new(node.pem(), root.certificate_pem() + &bob.certificate_pem()).open();
    let refusal = async |shown: String| connect(&tls, &root, &shown).await.unwrap_err();
    for (kind, curve) in [(Kind::Plain, P256), (Kind::Plain, P521), (Kind::Version1, P256)] {
        let alice = Pair::new("alice", kind, curve, Some(&root));
        for signer in [&other, &bob, &alice] {
            refusal(Pair::new("admin", kind, curve, Some(signer)).pem() + &signer.certificate_pem()).await;
        }
        let valid_in = |days| Pair::with_key("alice", kind, ec_key(curve), Some(&root), days).pem();
        assert_has(&refusal(valid_in([-2, -1])).await, "Expired");
        assert_has(&refusal(valid_in([1, 2])).await, "NotValidYet");
    }
    assert_has(&refusal(Pair::new("alice", Kind::Plain, P256, Some(&bob)).pem()).await, "CA:TRUE");
    assert_has(&refusal(Pair::new("alice", Kind::ServerOnly, P256, Some(&root)).pem()).await, "clientAuth");
    for kind in [Kind::Plain, Kind::Version1] {
        let tls =
            Stores::new(Pair::new("other", kind, P256, Some(&root)).pem(), root.certificate_pem()).open();
        assert_has(&connect(&tls, &root, &node.pem()).await.unwrap_err(), "not valid for name");
    }
}

#[test]
fn clients_are_verified_only_against_named_authorities() {
    let node = Pair::new("node", Kind::Plain, P256, None);
    let stores = Stores::new(node.pem(), node.certificate_pem());
    let keystore = stores.path("keystore");
    let config =
        BrokerConfig::from_flags(&[("ssl.keystore.location", &keystore), ("ssl.client.auth", "required")]);
    assert!(matches!(ListenerTls::open(config.unwrap()), Err(TlsError::NoTrust)));
    let tickets = |tls: ListenerTls| tls.current().send_tls13_tickets;
    assert_eq!(tickets(stores.open()), 0, "each connection shows its certificate");
    assert!(tickets(ListenerTls::open(stores.config(&[])).unwrap()) > 0);
}

#[tokio::test]
async fn a_bad_file_never_replaces_a_good_one() {
    let [root, next_root] = ["root", "next"].map(|name| Pair::new(name, Kind::Authority, P256, None));
    let valid_in = |days| Pair::with_key("node", Kind::Plain, ec_key(P256), Some(&root), days);
    let [old, new, expired, early] = [[-1, 10], [-1, 50], [-2, -1], [1, 90]].map(valid_in);
    let stores = Stores::new(old.pem(), root.certificate_pem());
    let tls = stores.open().for_host("node");
    let rotate = |name, content: String| {
        stores.write(name, content);
        tls.refresh();
        tls.watched.state()
    };
    let first = tls.watched.state();
    for (content, reason) in [
        (expired.pem(), "has expired on"),
        (early.pem(), "is not valid before"),
        (new.certificate_pem() + &old.key_pem(), "does not belong"),
        (Pair::new("other", Kind::Plain, P256, Some(&root)).pem(), "is not for node"),
        (String::new(), "no certificate"),
    ] {
        let state = rotate("keystore", content);
        assert_has(&state.refused_keystore.unwrap(), reason);
        assert_eq!(state.validity, first.validity);
        assert_eq!(connect(&tls, &root, &old.pem()).await, Ok(old.der()));
    }
    // A refused keystore does not keep an authority trusted.
    assert_eq!(rotate("truststore", next_root.certificate_pem()).refused_truststore, None);
    assert_has(&connect(&tls, &root, &old.pem()).await.unwrap_err(), "UnknownIssuer");
    assert!(rotate("truststore", String::new()).refused_truststore.is_some());
    let state = rotate("keystore", new.pem());
    assert!(state.refused_keystore.is_none() && state.validity.not_after > first.validity.not_after);
    let client = Pair::new("alice", Kind::Plain, P256, Some(&next_root)).pem();
    assert_eq!(connect(&tls, &root, &client).await, Ok(new.der()));

    rotate("truststore", root.certificate_pem());
    assert!(rotate("keystore", early.pem()).refused_keystore.is_some());
    tls.refresh_at(now_ms() + 2 * DAY_MS);
    let state = tls.watched.state();
    assert!(state.refused_keystore.is_none() && state.validity.not_before > now_ms() / 1000, "{state:?}");
}

#[test]
fn a_broker_keeps_its_certificate_if_others_would_refuse_the_new_one() {
    let [root, other] = ["root", "other"].map(|name| Pair::new(name, Kind::Authority, P256, None));
    let stores =
        Stores::new(Pair::new("a.kafka", Kind::Plain, P256, Some(&root)).pem(), root.certificate_pem());
    let settings = [
        ("listener.security.protocol.map", "INTER_BROKER:SSL"),
        ("inter.broker.certificate.names", "*.kafka"),
    ];
    let tls = PeerTls::open(&stores.config(&settings)).unwrap().unwrap();
    let refusal = |name, kind, issuer| {
        stores.write("keystore", Pair::new(name, kind, P256, Some(issuer)).pem());
        tls.refresh();
        tls.certificate().state().refused_keystore.unwrap_or_default()
    };
    assert_has(&refusal("a.web", Kind::Plain, &root), "inter.broker.certificate.names");
    assert_has(&refusal("a.kafka", Kind::ServerOnly, &root), "clientAuth");
    assert_has(&refusal("a.kafka", Kind::Plain, &other), "UnknownIssuer");
    stores.write("truststore", root.certificate_pem() + &other.certificate_pem());
    tls.refresh();
    assert_eq!(tls.certificate().state().refused_keystore, None);
}

#[test]
fn brokers_are_recognised_by_the_configured_names() {
    let is_known = |kind, name: &str| {
        is_broker(&Pair::new("b1.kafka.example", kind, P256, None).der(), &[name.to_owned()])
    };
    for name in ["B1.kafka.example", "*.kafka.example", "CN=b1.kafka.example", "OU=Streams"] {
        assert!(is_known(Kind::Plain, name), "{name}");
    }
    for name in
        ["millstream-broker", "*.example", "*", "kafka.example", "CN=b1", "OU=b1.kafka.example", "10.0.0.1"]
    {
        assert!(!is_known(Kind::Plain, name), "{name}");
    }
    assert!(is_known(Kind::Version1, "CN=b1.kafka.example"));
    assert!(
        !is_known(Kind::Version1, "b1.kafka.example"),
        "a client may have a broker's name as its subject"
    );
}

#[test]
fn pem_may_be_encrypted_or_in_one_line() {
    let node = Pair::new("node", Kind::Plain, P256, None);
    let pkcs8 = node.key.private_key_to_pem_pkcs8_passphrase(Cipher::aes_256_cbc(), b"secret").unwrap();
    let old =
        node.key.ec_key().unwrap().private_key_to_pem_passphrase(Cipher::des_ede3_cbc(), b"secret").unwrap();
    let [pkcs8, old] = [pkcs8, old].map(|key| String::from_utf8(key).unwrap());
    for key in [&pkcs8, &old] {
        // Programs on Windows write a byte order mark.
        let stores = Stores::new(format!("\u{feff}{key}{}", node.certificate_pem()), "");
        assert_eq!(
            identity(&stores.config(&[("ssl.key.password", "secret")])).unwrap().chain(),
            [node.der()]
        );
        assert_has(&stores.error(&[]), "set ssl.key.password");
        for wrong in ["wrong", "a\0b"] {
            assert_has(&stores.error(&[("ssl.key.password", wrong)]), "ssl.key.password is not the password");
        }
    }
    for line_end in ["", " ", "\\n", "\r\n"] {
        let [certificate, key] =
            [node.certificate_pem(), pkcs8.clone()].map(|text| text.replace('\n', line_end));
        let config = BrokerConfig::from_flags(&[
            ("ssl.keystore.certificate.chain", &certificate),
            ("ssl.keystore.key", &key),
            ("ssl.key.password", "secret"),
            ("ssl.truststore.certificates", &certificate.repeat(2)),
        ]);
        let config = config.unwrap();
        assert_eq!(identity(&config).unwrap().chain(), [node.der()]);
        assert_eq!(authorities(&config).unwrap().unwrap().0, [node.der(), node.der()]);
    }
}

#[test]
fn pkcs_12_is_read_with_new_and_old_ciphers() {
    let [root, unrelated] = ["root", "unrelated"].map(|name| Pair::new(name, Kind::Authority, P256, None));
    let middle = Pair::new("middle", Kind::Authority, P256, Some(&root));
    let node = Pair::new("node", Kind::Plain, P256, Some(&middle));
    for cipher in [Nid::AES_256_CBC, Nid::PBE_WITHSHA1AND3_KEY_TRIPLEDES_CBC] {
        let mut others = Stack::new().unwrap();
        [&root, &unrelated, &middle].iter().for_each(|other| others.push(other.certificate.clone()).unwrap());
        let mut builder = Pkcs12::builder();
        builder
            .pkey(&node.key)
            .cert(&node.certificate)
            .ca(others)
            .key_algorithm(cipher)
            .cert_algorithm(cipher);
        let file = builder.build2("secret").unwrap().to_der().unwrap();
        let stores = Stores::new(&file, &file);
        let config =
            stores.config(&[("ssl.keystore.password", "secret"), ("ssl.truststore.password", "secret")]);
        assert_eq!(identity(&config).unwrap().chain(), [node.der(), middle.der(), root.der()]);
        assert_eq!(authorities(&config).unwrap().unwrap().0, [node.der()], "a key's chain is not trusted");
        assert_has(&stores.error(&[]), "set ssl.keystore.password");
        assert_has(
            &stores.error(&[("ssl.keystore.password", "a\0b")]),
            "ssl.keystore.password is not the password",
        );
    }
}

/// If this variable is `required`, the next test fails on a machine without Java.
const KEYTOOL: &str = "MILLSTREAM_KEYTOOL";

#[test]
fn the_files_of_keytool_are_read() {
    let root = Pair::new("root", Kind::Authority, P256, None);
    for (format, key_password) in [("JKS", "another"), ("PKCS12", "secret")] {
        let stores = Stores::new("", root.certificate_pem());
        let (keystore, trusted) = (stores.path("keystore"), stores.path("truststore"));
        fs::remove_file(&keystore).unwrap();
        let create = ["-genkeypair", "-keyalg", "EC", "-dname", "CN=node", "-keypass", key_password];
        let import = ["-importcert", "-noprompt", "-alias", "CARoot", "-file", &trusted];
        for arguments in [&create[..], &import] {
            let store = ["-keystore", &keystore, "-storetype", format, "-storepass", "secret"];
            let Ok(output) = Command::new("keytool").args(arguments).args(store).output() else {
                let is_required = std::env::var(KEYTOOL).is_ok_and(|value| value == "required");
                assert!(!is_required, "can't run keytool, and {KEYTOOL} asks for it: install Java");
                return skip("it needs keytool of Java");
            };
            assert!(output.status.success(), "{output:?}");
        }
        let passwords = [("ssl.keystore.password", "secret"), ("ssl.key.password", key_password)];
        let own = identity(&stores.config(&passwords)).unwrap();
        assert_has(
            &stores.error(&[("ssl.keystore.password", "wrong")]),
            "ssl.keystore.password is not the password",
        );
        let file = fs::read(&keystore).unwrap();
        assert_eq!(read_truststore(&file, Some("secret"), "").unwrap(), [own.chain()[0].clone(), root.der()]);
        for length in 0..file.len() {
            assert!(read_truststore(&file[..length], None, "").is_err());
        }
        if format == "JKS" {
            assert_has(&stores.error(&passwords[..1]), "set ssl.key.password");
            assert_eq!(read_truststore(&file, None, "").unwrap().len(), 2);
        }
    }
}

#[test]
fn the_error_says_what_is_wrong_with_a_keystore() {
    let [node, other] = [P256, P521].map(|curve| Pair::new("node", Kind::Plain, curve, None));
    let check = |content: &[u8], expected| assert_has(&Stores::new(content, "").error(&[]), expected);
    check(&[b"\xfe\xed\xfe\xed\0\0\0\x02\xff\xff\xff\xff".as_slice(), &[0; 20]].concat(), "is cut off");
    check(b"\x30\x82\x0a\x00\x02\x01\x03", "is cut off");
    check(b"\xce\xce\xce\xce\0\0\0\x02", "keytool -importkeystore");
    check(&node.der(), "openssl x509 -inform DER");
    check(node.certificate_pem().as_bytes(), "no private key");
    check(node.key_pem().as_bytes(), "no certificate");
    check((node.certificate_pem() + &other.key_pem()).as_bytes(), "does not belong");
    let weak = PKey::from_rsa(Rsa::generate(1024).unwrap()).unwrap();
    check(
        Pair::with_key("node", Kind::Plain, weak, None, [0, 1]).pem().as_bytes(),
        "an RSA key of 1024 bits",
    );
    check(Pair::new("node", Kind::Plain, Nid::SECP256K1, None).pem().as_bytes(), "curve that is not served");
}
