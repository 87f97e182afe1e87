//! The broker half of the table.

use std::collections::BTreeMap;
use std::path::PathBuf;

use zeroize::Zeroizing;

use super::definition::Valid;
use super::listener::{HostPort, Listener, ListenerProtocol};
use super::listener_settings::ListenerSettings;
use super::load::Setting;
use super::value::{
    CleanupPolicy, CompressionType, MigrationPolicy, ReplicaSelector, SignaturePolicy, TimestampType,
};

config_table! {
    /// A broker's configuration. Fixed while the broker runs, but the cluster's values outrank its defaults of topics:
    /// read those through `TopicDefaults`.
    pub struct BrokerConfig, BROKER_CONFIGS, { explicit: BTreeMap<&'static str, Setting>, listener_settings: ListenerSettings, first_user: Option<(&'static str, Zeroizing<String>)> };

    // Identity and addresses.
    node_id: i32, "node.id" = "1", Valid::AtLeast(0), Served, ["broker.id" Same],
        "The id of this node. It is unique in the cluster, and never changes while the data directory exists.";
    broker_id: Option<i32>, "broker.id" = null, Valid::AtLeast(0), Served, [], "The older name of node.id.";
    broker_rack: Option<String>, "broker.rack" = null, Valid::Any, Served, [],
        "The rack of this broker, such as an availability zone. The replicas of a partition are placed in different racks.";
    listeners: Vec<Listener>, "listeners" = "PLAINTEXT://127.0.0.1:9092", Valid::Any, Served, [],
        "Addresses on which Kafka clients are served. By default, only clients on this machine can connect.";
    advertised_listeners: Option<Vec<Listener>>, "advertised.listeners" = null, Valid::Any, Served, [],
        "Addresses that clients connect to, if they differ from listeners. An empty host stands for the name of the machine.";
    listener_security_protocol_map: Option<Vec<ListenerProtocol>>, "listener.security.protocol.map" = null, Valid::Any, Served, [],
        "The security protocols of listener names, as name:protocol pairs. A name without a pair is itself the protocol. Valid are PLAINTEXT, SSL, SASL_PLAINTEXT and SASL_SSL. ADMIN is the name of admin.listener, and INTER_BROKER that of inter.broker.listener, which is PLAINTEXT or SSL: without a pair, it is PLAINTEXT.";
    controller_listener_names: Option<Vec<String>>, "controller.listener.names" = null, Valid::Any, Served, [],
        "Names of the listeners of a Kafka controller. They are ignored in listeners and advertised.listeners, because brokers connect to each other at inter.broker.listener.";
    inter_broker_listener: Option<HostPort>, "inter.broker.listener" = null, Valid::Any, Served, [],
        "Address on which other brokers of the cluster are served. By default, this is the host of the first listener, and its port + 100.";
    inter_broker_ssl_migration_enable: bool, "inter.broker.ssl.migration.enable" = "false", Valid::Any, Served, [],
        "If true, this broker uses TLS with the brokers that have it, and plain text with the others. So a running cluster can switch to INTER_BROKER:SSL, as docs/guides/security.md describes.";
    cluster_join: Option<Vec<HostPort>>, "cluster.join" = null, Valid::Any, Served, [],
        "Addresses (host:port) of brokers whose cluster a new broker joins. If unset, a new broker starts a new cluster. A broker that is in a cluster already stays in it.";
    cluster_seeds: Option<Vec<HostPort>>, "cluster.seeds" = null, Valid::Any, Served, [],
        "Inter-broker addresses (host:port) of the brokers that form the cluster, the same list on all brokers. A new broker joins their cluster. They found one only when all of them answer and have no data. With this key, cluster.join is not used.";
    cluster_secret_file: Option<Vec<PathBuf>>, "cluster.secret.file" = null, Valid::Any, Served, [],
        "A file with the secret that all brokers share: at least 32 random characters. It secures the node as --secure does, with an authority that is derived from the secret. The secrets in further files are trusted too, so that the secret can be changed.";
    cluster_recover_enable: bool, "cluster.recover.enable" = "false", Valid::Any, Served, [],
        "If true, and all other voters answer that they have lost their data, this broker continues the cluster alone until they have joined again. The newest records and changes may be lost. It needs cluster.seeds.";
    cluster_forget_id: Option<String>, "cluster.forget.id" = null, Valid::Any, Served, [],
        "The id of a cluster that is given up. Seeds without data that have heard of it may found a new cluster. A broker with data ignores this key.";
    cluster_level_max: Option<i32>, "cluster.level.max" = null, Valid::AtLeast(1), Served, [],
        "The highest cluster level that this broker allows. Set it to the current level before an upgrade, to keep a way back. If unset, the level is raised as soon as all brokers support it. It is never lowered.";
    admin_listener: HostPort, "admin.listener" = "127.0.0.1:9644", Valid::Any, Served, [],
        "Address of the HTTP listener for pipelines, plugins, health and metrics.";
    admin_password_file: Option<PathBuf>, "admin.password.file" = null, Valid::Any, Served, [],
        "A file whose first line is the password with which a secured node creates the user admin, if there is no such user.";
    admin_allowed_hosts: Option<Vec<String>>, "admin.allowed.hosts" = null, Valid::Any, Served, [],
        "Host names under which browsers may use admin.listener, such as that of a proxy; *.example.org stands for a whole domain. The names of the machine, of its listeners and in its certificate are always allowed.";
    registry_listener: Option<HostPort>, "registry.listener" = null, Valid::Any, Served, [],
        "Address of an HTTP listener that serves only the schema registry, at its root; Confluent's port is 8081. It has the TLS and the logins of admin.listener, which always serves the registry at /registry.";
    config_providers: String, "config.providers" = "", Valid::Any, Served, [],
        "Names of providers, separated by commas, whose variables are replaced in all values. config.providers.NAME.class is Kafka's FileConfigProvider, DirectoryConfigProvider or EnvVarConfigProvider.";
    insecure_listeners: bool, "insecure.listeners" = "false", Valid::Any, Served, [],
        "If true, clients may reach listeners without authentication from other machines. Everyone on the network can then read and delete records, and run plugins.";
    data_dir: PathBuf, "data.dir" = "./millstream-data", Valid::Any, Served, [],
        "Directory of the metadata. It also has the log dirs, unless log.dirs is set.";
    log_dirs: Option<Vec<PathBuf>>, "log.dirs" = null, Valid::Any, Served, ["log.dir" Same],
        "Directories of the partitions. Each has its own writer. By default, this is log-0 in data.dir, and also log-1 if that directory exists.";
    log_dir: Option<Vec<PathBuf>>, "log.dir" = null, Valid::Any, Served, [], "The older name of log.dirs.";

    // Keys of the node. The broker does not use them.
    _: Option<PathBuf>, "plugin.cache.dir" = null, Valid::Any, Served, [],
        "Directory of compiled plugins. The nodes of one user on one machine can share it, so that each plugin is compiled once. No other user may write to it, because the node runs the files in it. By default, it is in data.dir.";
    _: i64, "plugin.compile.cpu.ms.max" = "120000", Valid::AtLeast(1), Served, [],
        "The most CPU time that the compilation of a plugin may take. On a busy machine, this is a longer time by the clock.";
    _: Option<i32>, "plugin.cores.max" = null, Valid::AtLeast(1), Served, [],
        "The most plugins that compute at the same time, each on one core. By default, plugins whose calls end quickly get all cores of the machine, and the others one less, so that clients are served in the meantime.";
    _: Option<Vec<PathBuf>>, "plugin.files.dirs" = null, Valid::Any, Served, [],
        "Directories with the files and directories that pipelines may let plugins read. By default, there are none.";
    _: Option<PathBuf>, "plugin.http.ca.file" = null, Valid::Any, Served, [],
        "A PEM file of certificates that HTTP requests of plugins trust, in addition to those of public authorities. A malformed certificate is skipped with a warning.";
    _: bool, "plugin.http.private.networks" = "false", Valid::Any, Served, [],
        "If true, a host name that is granted to a plugin may stand for an address of this machine or of a private network. A granted address is always allowed.";
    _: Option<i64>, "plugin.memory.bytes.max" = null, Valid::AtLeast(1), Served, [],
        "The most linear memory of all plugins together. By default, this is half of the memory that this process may have. A stage waits while there is none left.";
    _: Option<Vec<String>>, "plugin.s3.urls" = null, Valid::Any, Served, [],
        "Folders like `s3://BUCKET/PREFIX` that pipelines may let plugins use [with the node's credentials](../guides/aws.md#let-plugins-use-the-role). By default, there are none. They must be apart from backups and tiered storage.";
    _: Option<PathBuf>, "plugin.secrets.dir" = null, Valid::Any, Served, [],
        "Directory of the secrets that pipelines may grant to plugins. Each secret is a file with the secret's name. By default, there are none.";
    _: Option<PathBuf>, "plugin.signature.keys" = null, Valid::Any, Served, [],
        "A file of the keys that may sign plugins. Each line has a name and the base64 of a public key.";
    _: SignaturePolicy, "plugin.signature.policy" = "none", Valid::OneOf(SignaturePolicy::NAMES), Served, [],
        "With required, a plugin is accepted and started only if a key of plugin.signature.keys has signed it.";
    _: Option<PathBuf>, "plugin.watch.dir" = null, Valid::Any, Served, [],
        "A directory whose files PIPELINE/PLUGIN.wasm are deployed when they change. By default, there is none.";
    _: Option<Vec<PathBuf>>, "plugin.write.dirs" = null, Valid::Any, Served, [],
        "Directories below which pipelines may let plugins write files. By default, there are none. The node's own directories are never written.";
    _: Option<i64>, "state.memory.bytes.max" = null, Valid::AtLeast(1_048_576), Served, [],
        "The most memory for the state and tables of all stages together: caches, changes that are not yet on disk, and Bloom filters. By default, this is a quarter of the memory that this process may have, and at most 1 GiB.";

    // AWS and S3.
    _: String, "aws.credentials" = "environment", Valid::OneOf(&["environment", "file", "instance", "web-identity", "container"]), Served, [],
        "The source of the node's [credentials for AWS](../guides/aws.md#credentials). No other source is asked.";
    _: Option<PathBuf>, "aws.credentials.file" = null, Valid::Any, Served, [],
        "The file for aws.credentials=file. By default, this is AWS_SHARED_CREDENTIALS_FILE, or `~/.aws/credentials`.";
    _: Option<PathBuf>, "s3.ca.file" = null, Valid::Any, Served, [],
        "A PEM file of certificate authorities that requests to S3 and STS trust, in addition to the system's. By default, this is AWS_CA_BUNDLE.";
    _: String, "s3.checksum" = "crc32c", Valid::OneOf(&["crc32c", "md5"]), Served, [],
        "The checksum by which the store verifies each upload. md5 is for older stores, and takes more CPU time.";
    _: Option<String>, "s3.endpoint" = null, Valid::Any, Served, [],
        "The URL of the store without a bucket, like `http://minio:9000`. By default, this is AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL, or that of AWS in s3.region.";
    _: Option<bool>, "s3.path.style" = null, Valid::Any, Served, [],
        "If true, URLs are HOST/BUCKET/KEY, and otherwise BUCKET.HOST/KEY. By default, it is true with an endpoint, and for a bucket with a dot in its name.";
    _: Option<String>, "s3.region" = null, Valid::Any, Served, [],
        "The region of the buckets. By default, this is AWS_REGION, AWS_DEFAULT_REGION, or us-east-1.";
    _: Option<String>, "s3.sse.kms.key.id" = null, Valid::Any, Served, [],
        "The id or ARN of the KMS key with which the store encrypts backups and tiered data (SSE-KMS). By default, the bucket's own setting applies.";

    // Connections and requests.
    socket_request_max_bytes: i32, "socket.request.max.bytes" = "104857600", Valid::AtLeast(1), Served, [],
        "The largest request that is read from a connection.";
    queued_max_request_bytes: i64, "queued.max.request.bytes" = "50331648", Valid::AtLeast(-1), Served, [],
        "Bytes of requests in memory at which the broker stops reading, for all connections together. One request at a time may exceed the limit. 0 or -1 means no limit.";
    queued_max_response_bytes: i64, "queued.max.response.bytes" = "50331648", Valid::AtLeast(1), Served, [],
        "The most bytes of records in responses that clients have not read yet, for all connections together. A fetch gets at most a quarter. Fetches of views have a separate limit of half this size.";
    max_connections: i32, "max.connections" = "10000", Valid::AtLeast(1), Served, [], "The most connections at a time.";
    max_connections_per_ip: i32, "max.connections.per.ip" = "2147483647", Valid::AtLeast(0), Served, [],
        "The most connections at a time from one address.";
    connections_max_idle_ms: i64, "connections.max.idle.ms" = "600000", Valid::AtLeast(-1), Served, [],
        "A connection is closed if its client sends nothing, or reads nothing of its responses, for this long. 0 or -1 means never. While fetches wait for the memory of unread responses (queued.max.response.bytes), their connections are closed after a minute.";
    fetch_max_bytes: i32, "fetch.max.bytes" = "57671680", Valid::AtLeast(1024), Served, [],
        "The most bytes of records in one fetch response, whatever the client allows.";
    fetch_max_wait_ms: i32, "fetch.max.wait.ms" = "60000", Valid::AtLeast(0), Served, [],
        "The longest that a fetch waits for records, whatever the client allows.";
    max_incremental_fetch_session_cache_slots: i32, "max.incremental.fetch.session.cache.slots" = "1000", Valid::AtLeast(0), Served, [],
        "The most fetch sessions at a time. In a session, a consumer names only the partitions that it has read from, not all.";
    quota_window_num: i32, "quota.window.num" = "11", Valid::AtLeast(1), Served, [],
        "The number of windows of time over which the quotas of clients are measured.";
    quota_window_size_seconds: i32, "quota.window.size.seconds" = "1", Valid::AtLeast(1), Served, [],
        "The size of each of these windows.";
    controller_quota_window_num: i32, "controller.quota.window.num" = "11", Valid::AtLeast(1), Served, [],
        "The same number for controller_mutation_rate, the quota of partitions that are created and deleted.";
    controller_quota_window_size_seconds: i32, "controller.quota.window.size.seconds" = "1", Valid::AtLeast(1), Served, [],
        "The size of each of these windows.";

    // Security. Texts are read where a listener uses them, so that a file of Kafka's starts a broker without security.
    ssl_keystore_location: Option<PathBuf>, "ssl.keystore.location" = null, Valid::Any, Served, [],
        "The keystore with the certificate and the private key of TLS listeners, in PEM, PKCS #12 or JKS. It is read again when it changes.";
    ssl_keystore_type: String, "ssl.keystore.type" = "JKS", Valid::Any, Served, [],
        "JKS, PKCS12 or PEM. The broker recognises each of them by the file's content, whatever this key says.";
    ssl_keystore_password: Option<String>, "ssl.keystore.password" = null, Valid::Any, Served, [],
        "The password of a keystore in PKCS #12 or JKS.";
    ssl_key_password: Option<String>, "ssl.key.password" = null, Valid::Any, Served, [],
        "The password of an encrypted private key, in PEM or in JKS. If unset, it is the keystore's password.";
    ssl_keystore_certificate_chain: Option<String>, "ssl.keystore.certificate.chain" = null, Valid::Any, Served, [],
        "The certificate in PEM, in place of ssl.keystore.location.";
    ssl_keystore_key: Option<String>, "ssl.keystore.key" = null, Valid::Any, Served, [],
        "The private key in PEM, in place of ssl.keystore.location.";
    ssl_truststore_location: Option<PathBuf>, "ssl.truststore.location" = null, Valid::Any, Served, [],
        "The truststore with the authorities that sign the certificates of clients and of other brokers, or with their self-signed certificates, in PEM, PKCS #12 or JKS. It is read again when it changes.";
    ssl_truststore_type: String, "ssl.truststore.type" = "JKS", Valid::Any, Served, [],
        "JKS, PKCS12 or PEM. The broker recognises each of them by the file's content, whatever this key says.";
    ssl_truststore_password: Option<String>, "ssl.truststore.password" = null, Valid::Any, Served, [],
        "The password of a truststore in PKCS #12 or JKS.";
    ssl_truststore_certificates: Option<String>, "ssl.truststore.certificates" = null, Valid::Any, Served, [],
        "The same authorities in PEM, in place of ssl.truststore.location.";
    ssl_authority_location: Option<PathBuf>, "ssl.authority.location" = null, Valid::Any, Served, [],
        "A PEM file with the certificate and the private key of the cluster's authority, which only this user may read. A broker that has it signs the certificates of brokers that join with a token. Give it to two brokers, so that it is not lost with one.";
    ssl_certificate_extra_names: Option<Vec<String>>, "ssl.certificate.extra.names" = null, Valid::Any, Served, [],
        "Further DNS names and IP addresses in the certificate that a secured node gets, such as that of a load balancer. It always has the hosts of the listeners and their advertised hosts.";
    inter_broker_certificate_names: Vec<String>, "inter.broker.certificate.names" = "millstream-broker", Valid::Any, Served, [],
        "A trusted certificate is a broker's if it has one of these names: a subject alternative name (DNS name, `*.DOMAIN`, IP address or URI), or `CN=NAME` or `OU=NAME` of its subject. A broker may do everything, so no client's certificate may have such a name.";
    ssl_client_auth: String, "ssl.client.auth" = "none", Valid::Any, Served, [],
        "The certificates that clients of SSL listeners show: none, requested or required. A client's certificate names its principal. SASL_SSL listeners take only a key of their own, such as listener.name.sasl_ssl.ssl.client.auth.";
    ssl_enabled_protocols: Vec<String>, "ssl.enabled.protocols" = "TLSv1.2,TLSv1.3", Valid::Any, Served, [],
        "The versions of TLS. Older ones than TLSv1.2 are not served.";
    ssl_cipher_suites: String, "ssl.cipher.suites" = "", Valid::Any, Served, [],
        "The cipher suites of TLS, separated by commas. Served are those of TLS 1.3, and those with ECDHE and GCM or ChaCha20. If empty, all of these are offered.";
    ssl_principal_mapping_rules: String, "ssl.principal.mapping.rules" = "DEFAULT", Valid::Any, Served, [],
        "Rules that make a principal's name from the subject of a certificate. DEFAULT takes the whole subject. RULE:pattern/replacement/ takes a part; L or U at its end stands for lower or upper case.";
    sasl_enabled_mechanisms: Vec<String>, "sasl.enabled.mechanisms" = "SCRAM-SHA-512,SCRAM-SHA-256", Valid::Any, Served, [],
        "Mechanisms of SASL listeners: SCRAM-SHA-256, SCRAM-SHA-512, PLAIN, OAUTHBEARER. Kafka's default is GSSAPI.";
    sasl_server_max_receive_size: i32, "sasl.server.max.receive.size" = "65536", Valid::AtLeast(1024), Served, [],
        "The largest request of a client that has not authenticated. Kafka's default is 524288.";
    sasl_oauthbearer_jwks_endpoint_url: Option<String>, "sasl.oauthbearer.jwks.endpoint.url" = null, Valid::Any, Served, [],
        "The keys that tokens are checked with, as a JSON Web Key Set: a file:, https: or http: URL.";
    sasl_oauthbearer_jwks_endpoint_refresh_ms: i64, "sasl.oauthbearer.jwks.endpoint.refresh.ms" = "3600000", Valid::AtLeast(1000), Served, [],
        "How often these keys are read again.";
    sasl_oauthbearer_expected_audience: Option<Vec<String>>, "sasl.oauthbearer.expected.audience" = null, Valid::Any, Served, [],
        "Audiences of which a token must name one. OAUTHBEARER needs it, or sasl.oauthbearer.allow.unverified.audience.";
    sasl_oauthbearer_expected_issuer: Option<String>, "sasl.oauthbearer.expected.issuer" = null, Valid::Any, Served, [],
        "The issuer that a token must name. OAUTHBEARER needs it, or sasl.oauthbearer.allow.unverified.issuer.";
    sasl_oauthbearer_allow_unverified_audience: bool, "sasl.oauthbearer.allow.unverified.audience" = "false", Valid::Any, Served, [],
        "If true, sasl.oauthbearer.expected.audience may be unset. Tokens for other applications can then log in.";
    sasl_oauthbearer_allow_unverified_issuer: bool, "sasl.oauthbearer.allow.unverified.issuer" = "false", Valid::Any, Served, [],
        "If true, sasl.oauthbearer.expected.issuer may be unset. Tokens of all issuers that use the same keys can then log in.";
    sasl_oauthbearer_sub_claim_name: String, "sasl.oauthbearer.sub.claim.name" = "sub", Valid::Any, Served, [],
        "The claim of a token that names the principal.";
    sasl_oauthbearer_clock_skew_seconds: i32, "sasl.oauthbearer.clock.skew.seconds" = "30", Valid::Between(0, 86_400), Served, [],
        "How far the clock of a token's issuer may differ from this broker's.";
    connections_max_reauth_ms: i64, "connections.max.reauth.ms" = "0", Valid::AtLeast(0), Served, [],
        "How long a client's authentication lasts before it has to authenticate again (KIP-368); 0 is for ever.";
    connection_failed_authentication_delay_ms: i32, "connection.failed.authentication.delay.ms" = "100", Valid::Between(0, 60_000), Served, [],
        "How long a client whose login has failed waits for the answer. Its connection is closed afterwards.";
    authorizer_class_name: String, "authorizer.class.name" = "", Valid::Any, Served, [],
        "With org.apache.kafka.metadata.authorizer.StandardAuthorizer, clients may do only what access control entries allow. If empty, they may do everything.";
    super_users: String, "super.users" = "", Valid::Any, Served, [],
        "Principals that may do everything, separated by semicolons: User:alice;User:CN=bob.";
    allow_everyone_if_no_acl_found: bool, "allow.everyone.if.no.acl.found" = "false", Valid::Any, Served, [],
        "If true, clients may use resources that no access control entry is about.";

    // Topics.
    auto_create_topics_enable: bool, "auto.create.topics.enable" = "true", Valid::Any, Served, [],
        "If true, a topic that does not exist is created when a client requests its metadata.";
    delete_topic_enable: bool, "delete.topic.enable" = "true", Valid::Any, Served, [], "If false, topics can't be deleted.";
    num_partitions: i32, "num.partitions" = "1", Valid::AtLeast(1), Served, [], "Number of partitions of a new topic, if the request does not set it.";
    default_replication_factor: i16, "default.replication.factor" = "-1", Valid::AtLeast(-1), Served, [],
        "Number of replicas of a new partition, if the request does not set it. -1 means 3, or the number of brokers if there are fewer.";
    min_insync_replicas: i32, "min.insync.replicas" = "1", Valid::AtLeast(1), Served, [],
        "Number of replicas that must be in sync for a produce with acks=all, if the topic does not set min.insync.replicas.";
    message_max_bytes: i32, "message.max.bytes" = "1048588", Valid::AtLeast(0), Served, [],
        "Default of the topics' max.message.bytes.";
    log_message_timestamp_type: TimestampType, "log.message.timestamp.type" = "CreateTime", Valid::OneOf(TimestampType::NAMES), Served, [],
        "Default of the topics' message.timestamp.type.";
    log_message_timestamp_before_max_ms: i64, "log.message.timestamp.before.max.ms" = "9223372036854775807", Valid::AtLeast(0), Served, [],
        "Default of the topics' message.timestamp.before.max.ms.";
    log_message_timestamp_after_max_ms: i64, "log.message.timestamp.after.max.ms" = "3600000", Valid::AtLeast(0), Served, [],
        "Default of the topics' message.timestamp.after.max.ms.";

    // Communication between brokers.
    broker_heartbeat_interval_ms: i32, "broker.heartbeat.interval.ms" = "300", Valid::AtLeast(10), Served, [],
        "Time between two heartbeats that a broker sends to the controller.";
    broker_session_timeout_ms: i32, "broker.session.timeout.ms" = "1500", Valid::AtLeast(100), Served, [],
        "A broker that sends no heartbeat for this long is fenced, and other brokers lead its partitions. A broker that is killed is noticed earlier. Kafka's default is 9000.";
    replica_lag_time_max_ms: i64, "replica.lag.time.max.ms" = "10000", Valid::AtLeast(100), Served, [],
        "A follower that lags for this long is removed from the ISR. Kafka's default is 30000. \
         A leader with a slow disk waits as long as ten of its commits, up to 30 s.";
    auto_leader_rebalance_enable: bool, "auto.leader.rebalance.enable" = "true", Valid::Any, Served, [],
        "If true, leadership is moved back to the preferred replica, the first one of a partition.";
    leader_imbalance_check_interval_seconds: i64, "leader.imbalance.check.interval.seconds" = "300", Valid::AtLeast(1), Served, [],
        "How often leadership is moved back to preferred replicas.";
    replica_selector_class: ReplicaSelector, "replica.selector.class" = "", Valid::Any, Served, [],
        "With org.apache.kafka.common.replica.RackAwareReplicaSelector, a consumer with a client.rack reads from a replica in that rack, if one is in sync. If empty, all consumers read from leaders.";

    // Storage.
    log_dir_segment_bytes: i64, "log.dir.segment.bytes" = "536870912", Valid::Between(16_777_216, 4_294_967_296), Served, [],
        "The size at which a log dir starts a new segment file. It limits the work after a crash.";
    tail_cache_bytes: i64, "tail.cache.bytes" = "50331648", Valid::AtLeast(0), Served, [],
        "Memory for recent batches, for consumers that read the newest records.";
    block_cache_bytes: i64, "block.cache.bytes" = "33554432", Valid::AtLeast(0), Served, [],
        "Memory for blocks of older segments, for consumers that read older records.";
    view_cache_bytes: i64, "view.cache.bytes" = "16777216", Valid::AtLeast(0), Served, [],
        "Memory for the batches that views return, so that a plugin maps each batch once for all readers.";
    log_cleanup_policy: CleanupPolicy, "log.cleanup.policy" = "delete", Valid::EachOf(CleanupPolicy::NAMES), Served, [],
        "Default of the topics' cleanup.policy.";
    log_retention_bytes: i64, "log.retention.bytes" = "-1", Valid::AtLeast(-1), Served, [], "Default of the topics' retention.bytes.";
    log_retention_hours: i32, "log.retention.hours" = "168", Valid::AtLeast(-1), Served, [], "Hours that records are kept, if the topic does not set retention.ms. -1 means for ever.";
    log_retention_minutes: Option<i32>, "log.retention.minutes" = null, Valid::AtLeast(-1), Served, [],
        "Default of the topics' retention.ms, in minutes; outranks log.retention.hours.";
    log_retention_ms: Option<i64>, "log.retention.ms" = null, Valid::AtLeast(-1), Served, [],
        "Default of the topics' retention.ms; outranks log.retention.minutes.";
    log_retention_check_interval_ms: i64, "log.retention.check.interval.ms" = "300000", Valid::AtLeast(1), Served, [],
        "How often retention is enforced.";
    log_scrub_interval_ms: i64, "log.scrub.interval.ms" = "604800000", Valid::AtLeast(-1), Served, [],
        "Time between two scrubs, which read the record batches on disk to check them. -1 means never.";
    log_scrub_bytes_per_second: i64, "log.scrub.bytes.per.second" = "8388608", Valid::AtLeast(1), Served, [],
        "The most bytes per second that a scrub reads, for all log dirs together.";

    log_cleaner_backoff_ms: i64, "log.cleaner.backoff.ms" = "15000", Valid::AtLeast(1), Served, [],
        "Time between two checks for partitions to compact.";
    log_cleaner_tombstone_hold_ms: i64, "log.cleaner.tombstone.hold.ms" = "2592000000", Valid::AtLeast(0), Served, [],
        "How long a tombstone stays beyond delete.retention.ms while an applied pipeline has not read it. Give all \
         brokers the same value.";
    log_cleaner_dedupe_buffer_size: i64, "log.cleaner.dedupe.buffer.size" = "33554432", Valid::AtLeast(65536), Served, [],
        "Memory for the keys of a partition that is compacted, 64 bytes for each key. A partition with more keys is read more than once.";

    // Backups and tiered storage.
    backup_url: Option<String>, "backup.url" = null, Valid::Any, Served, [],
        "The default place of [backups](../guides/backup.md): `s3://BUCKET/PREFIX`, or a directory that all brokers share.";
    backup_interval_ms: Option<i64>, "backup.interval.ms" = null, Valid::AtLeast(1000), Served, [],
        "If set, the cluster makes a backup to backup.url at this interval.";
    backup_retention_ms: i64, "backup.retention.ms" = "604800000", Valid::AtLeast(-1), Served, [],
        "How long scheduled backups are kept; -1 is for ever. The newest one always stays.";
    backup_max_bytes_per_second: i64, "backup.max.bytes.per.second" = "9223372036854775807", Valid::AtLeast(1_048_576), Served, [],
        "The most bytes that each broker copies into a backup in a second.";
    backup_verify_bytes: i64, "backup.verify.bytes" = "268435456", Valid::AtLeast(0), Served, [],
        "The bytes of reused and tiered data that each backup reads and [verifies](../guides/backup.md#damage). The next backup continues where it stopped.";
    remote_log_storage_url: Option<String>, "remote.log.storage.url" = null, Valid::Any, Served, [],
        "The place of [tiered storage](../guides/tiered-storage.md): `s3://BUCKET/PREFIX`, or a directory that all brokers share.";
    remote_log_storage_system_enable: bool, "remote.log.storage.system.enable" = "false", Valid::Any, Accepted, [],
        "Turns on tiered storage in Kafka. Here, remote.log.storage.url does that.";
    remote_log_manager_task_interval_ms: i64, "remote.log.manager.task.interval.ms" = "30000", Valid::AtLeast(1), Served, [],
        "Time between two checks for records to upload to tiered storage or to delete. Small uploads wait for four of them.";
    remote_log_manager_copy_max_bytes_per_second: i64, "remote.log.manager.copy.max.bytes.per.second" = "9223372036854775807", Valid::AtLeast(1), Served, [],
        "The most bytes that each broker uploads to tiered storage in a second.";
    remote_log_cache_bytes: i64, "remote.log.cache.bytes" = "134217728", Valid::AtLeast(16_777_216), Served, [],
        "Memory for records that are read from tiered storage.";

    // Groups.
    offsets_topic_num_partitions: i32, "offsets.topic.num.partitions" = "50", Valid::AtLeast(1), Served, [],
        "Number of partitions of __consumer_offsets when it is created.";
    offsets_topic_replication_factor: i16, "offsets.topic.replication.factor" = "-1", Valid::AtLeast(-1), Served, [],
        "Number of replicas of __consumer_offsets. -1 means 3, or the number of brokers if there are fewer. Replicas are added when brokers join.";
    offsets_topic_segment_bytes: i32, "offsets.topic.segment.bytes" = "104857600", Valid::AtLeast(1_048_576), Served, [],
        "segment.bytes of __consumer_offsets when it is created. It is small, so that the topic is compacted soon and loaded fast.";
    offsets_retention_minutes: i32, "offsets.retention.minutes" = "10080", Valid::AtLeast(1), Served, [],
        "How long the offsets of a group without members are kept.";
    offsets_retention_check_interval_ms: i64, "offsets.retention.check.interval.ms" = "600000", Valid::AtLeast(1), Served, [],
        "Time between two checks for expired offsets.";
    offset_metadata_max_bytes: i32, "offset.metadata.max.bytes" = "4096", Valid::AtLeast(0), Served, [],
        "The longest metadata string of a committed offset.";
    group_min_session_timeout_ms: i32, "group.min.session.timeout.ms" = "6000", Valid::AtLeast(1), Served, [],
        "The shortest session timeout that a member may request.";
    group_max_session_timeout_ms: i32, "group.max.session.timeout.ms" = "1800000", Valid::AtLeast(1), Served, [],
        "The longest session timeout that a member may request.";
    group_initial_rebalance_delay_ms: i32, "group.initial.rebalance.delay.ms" = "0", Valid::AtLeast(0), Served, [],
        "How long a new group waits for more members. 0 as in Kafka's shipped server.properties, not 3000 as in its code.";
    group_max_size: i32, "group.max.size" = "10000", Valid::AtLeast(1), Served, [], "The most members of a group of the classic protocol.";
    group_coordinator_rebalance_protocols: Vec<String>, "group.coordinator.rebalance.protocols" = "classic,consumer", Valid::EachOf(&["classic", "consumer", "share", "streams"]), Served, [],
        "The protocols of groups. Without consumer, clients with group.protocol=consumer are refused. classic is required; share and streams are not served.";
    group_consumer_session_timeout_ms: i32, "group.consumer.session.timeout.ms" = "45000", Valid::AtLeast(1), Served, [],
        "Default of the groups' consumer.session.timeout.ms.";
    group_consumer_min_session_timeout_ms: i32, "group.consumer.min.session.timeout.ms" = "5000", Valid::AtLeast(1), Served, [],
        "The lowest consumer.session.timeout.ms that a group may set. Kafka's default is 45000.";
    group_consumer_max_session_timeout_ms: i32, "group.consumer.max.session.timeout.ms" = "60000", Valid::AtLeast(1), Served, [],
        "The highest consumer.session.timeout.ms that a group may set.";
    group_consumer_heartbeat_interval_ms: i32, "group.consumer.heartbeat.interval.ms" = "1000", Valid::AtLeast(1), Served, [],
        "Default of the groups' consumer.heartbeat.interval.ms. Kafka's default is 5000.";
    group_consumer_min_heartbeat_interval_ms: i32, "group.consumer.min.heartbeat.interval.ms" = "50", Valid::AtLeast(1), Served, [],
        "The lowest consumer.heartbeat.interval.ms that a group may set. Kafka's default is 5000.";
    group_consumer_max_heartbeat_interval_ms: i32, "group.consumer.max.heartbeat.interval.ms" = "15000", Valid::AtLeast(1), Served, [],
        "The highest consumer.heartbeat.interval.ms that a group may set.";
    group_consumer_assignment_interval_ms: i32, "group.consumer.assignment.interval.ms" = "0", Valid::AtLeast(0), Served, [],
        "Default of the groups' consumer.assignment.interval.ms. Kafka's default is 1000.";
    group_consumer_min_assignment_interval_ms: i32, "group.consumer.min.assignment.interval.ms" = "0", Valid::AtLeast(0), Served, [],
        "The lowest consumer.assignment.interval.ms that a group may set.";
    group_consumer_max_assignment_interval_ms: i32, "group.consumer.max.assignment.interval.ms" = "15000", Valid::AtLeast(0), Served, [],
        "The highest consumer.assignment.interval.ms that a group may set.";
    group_consumer_max_size: i32, "group.consumer.max.size" = "10000", Valid::AtLeast(1), Served, [],
        "The most members of a group of the consumer protocol.";
    group_consumer_assignors: Vec<String>, "group.consumer.assignors" = "uniform,range", Valid::Any, Served, [],
        "The assignors that members may choose with group.remote.assignor: uniform and range, or the names of Kafka's classes for them. The first one is the default.";
    group_consumer_migration_policy: MigrationPolicy, "group.consumer.migration.policy" = "bidirectional", Valid::Any, Served, [],
        "The directions in which a group with members may change its protocol: upgrade (from classic to consumer), downgrade, bidirectional or disabled.";

    // Transactions.
    transaction_state_log_num_partitions: i32, "transaction.state.log.num.partitions" = "50", Valid::AtLeast(1), Served, [],
        "Number of partitions of __transaction_state when it is created.";
    transaction_max_timeout_ms: i32, "transaction.max.timeout.ms" = "900000", Valid::AtLeast(20_000), Served, [],
        "The longest transaction timeout that a producer may request. A transaction that is open for longer than its timeout is aborted.";
    transactional_id_expiration_ms: i32, "transactional.id.expiration.ms" = "604800000", Valid::AtLeast(1), Served, [],
        "How long a transactional id without transactions is kept.";

    // Producers.
    producer_id_expiration_ms: i32, "producer.id.expiration.ms" = "86400000", Valid::AtLeast(1), Served, [],
        "A partition forgets an idempotent producer that has sent nothing for this long.";

    // Further defaults of topic configurations. Those that are only accepted have no effect. They are here so that a
    // Kafka broker's file loads.
    compression_type: CompressionType, "compression.type" = "producer", Valid::OneOf(CompressionType::NAMES), Accepted, [],
        "Default of the topics' compression.type.";
    compression_gzip_level: i32, "compression.gzip.level" = "-1", Valid::Between(-1, 9), Accepted, [],
        "Default of the topics' compression.gzip.level.";
    compression_lz4_level: i32, "compression.lz4.level" = "9", Valid::Between(1, 17), Accepted, [],
        "Default of the topics' compression.lz4.level.";
    compression_zstd_level: i32, "compression.zstd.level" = "3", Valid::Between(-131_072, 22), Accepted, [],
        "Default of the topics' compression.zstd.level.";
    log_cleaner_delete_retention_ms: i64, "log.cleaner.delete.retention.ms" = "86400000", Valid::AtLeast(0), Served, [],
        "Default of the topics' delete.retention.ms.";
    log_cleaner_max_compaction_lag_ms: i64, "log.cleaner.max.compaction.lag.ms" = "9223372036854775807", Valid::AtLeast(1), Served, [],
        "Default of the topics' max.compaction.lag.ms.";
    log_cleaner_min_cleanable_ratio: f64, "log.cleaner.min.cleanable.ratio" = "0.5", Valid::Ratio, Served, [],
        "Default of the topics' min.cleanable.dirty.ratio.";
    log_cleaner_min_compaction_lag_ms: i64, "log.cleaner.min.compaction.lag.ms" = "0", Valid::AtLeast(0), Served, [],
        "Default of the topics' min.compaction.lag.ms.";
    log_flush_interval_messages: i64, "log.flush.interval.messages" = "9223372036854775807", Valid::AtLeast(1), Accepted, [],
        "Default of the topics' flush.messages.";
    log_flush_interval_ms: Option<i64>, "log.flush.interval.ms" = null, Valid::AtLeast(0), Accepted, [],
        "Default of the topics' flush.ms.";
    log_index_interval_bytes: i32, "log.index.interval.bytes" = "4096", Valid::AtLeast(0), Accepted, [],
        "Default of the topics' index.interval.bytes.";
    log_index_size_max_bytes: i32, "log.index.size.max.bytes" = "10485760", Valid::AtLeast(4), Accepted, [],
        "Default of the topics' segment.index.bytes.";
    log_local_retention_bytes: i64, "log.local.retention.bytes" = "-2", Valid::AtLeast(-2), Served, [],
        "Default of the topics' local.retention.bytes.";
    log_local_retention_ms: i64, "log.local.retention.ms" = "-2", Valid::AtLeast(-2), Served, [],
        "Default of the topics' local.retention.ms.";
    log_preallocate: bool, "log.preallocate" = "false", Valid::Any, Accepted, [], "Default of the topics' preallocate.";
    log_roll_hours: i32, "log.roll.hours" = "168", Valid::AtLeast(1), Served, [], "Default of the topics' segment.ms, in hours.";
    log_roll_ms: Option<i64>, "log.roll.ms" = null, Valid::AtLeast(1), Served, [],
        "Default of the topics' segment.ms; outranks log.roll.hours.";
    log_roll_jitter_hours: i32, "log.roll.jitter.hours" = "0", Valid::AtLeast(0), Accepted, [],
        "Default of the topics' segment.jitter.ms, in hours.";
    log_roll_jitter_ms: Option<i64>, "log.roll.jitter.ms" = null, Valid::AtLeast(0), Accepted, [],
        "Default of the topics' segment.jitter.ms; outranks log.roll.jitter.hours.";
    log_segment_bytes: i32, "log.segment.bytes" = "1073741824", Valid::AtLeast(1_048_576), Served, [],
        "Default of the topics' segment.bytes.";
    log_segment_delete_delay_ms: i64, "log.segment.delete.delay.ms" = "60000", Valid::AtLeast(0), Accepted, [],
        "Default of the topics' file.delete.delay.ms.";
    unclean_leader_election_enable: bool, "unclean.leader.election.enable" = "false", Valid::Any, Served, [],
        "Default of the topics' unclean.leader.election.enable.";
}
