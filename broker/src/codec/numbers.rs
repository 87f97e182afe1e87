//! The numbers of all requests between brokers, and of all encoded values.
//!
//! Released brokers and data directories have these numbers. So a number never changes, and a number that is no longer
//! used is never given to another type. New types get the next free number.

/// The API keys of the requests that brokers send each other. Kafka's own keys will not reach 10,000.
#[repr(i16)]
pub(crate) enum PeerApiKey {
    /// Begins a connection. Both brokers check that they belong to the same cluster.
    Hello = 10_000,
    /// Appends entries to the metadata's Raft log.
    AppendEntries = 10_001,
    /// Asks for a vote in an election of the controller.
    AskVote = 10_002,
    /// Sends a part of a snapshot of the metadata.
    InstallSnapshot = 10_003,
    /// Joins the cluster, or changes the address of a member.
    Join = 10_004,
    /// Sends commands to the controller.
    Commands = 10_005,
    /// Tells the controller that a broker is alive.
    Heartbeat = 10_006,
    /// Asks the controller for the state of the metadata's quorum.
    AskQuorum = 10_007,
    // 10_008 and 10_009 are free.
    /// Uses the connection to replicate partitions.
    Replicate = 10_010,
    /// Uses the connection for a Kafka client.
    ServeClient = 10_011,
    /// Fetches a file, such as a plugin. Brokers without `Query` also get queries in this way.
    AskFile = 10_012,
    /// Stores a file, such as a plugin.
    KeepFile = 10_013,
    /// Asks for the log dirs that refuse records.
    AskUnwritable = 10_014,
    /// Asks a broker's node about its plugins and pipelines.
    Query = 10_015,
    /// Ends a transaction in partitions that the receiver leads.
    EndTransaction = 10_016,
    /// Adds partitions to a transaction that the receiver coordinates, or asks whether they belong to it.
    JoinTransaction = 10_017,
    /// Asks the controller for the last committed entry of the metadata's Raft log.
    AskCommitted = 10_018,
    /// Asks for the cluster level that a broker supports.
    AskLevel = 10_019,
    /// Asks a voter whether the controller's address refuses its connections, too.
    PreVote = 10_020,
    /// Uses the connection for the Kafka requests of a client of the admin listener.
    ServeHttpCaller = 10_021,
    /// Asks a seed for its cluster, in place of a hello.
    AskSeed = 10_022,
    /// Gives a seed without data the address of a broker that has data, in place of a hello.
    InviteSeed = 10_023,
    /// Asks for a step of a backup or of a restore.
    BackupStep = 10_024,
    /// Tells a member that a voter waits for its disk.
    Syncing = 10_025,
    /// Asks where the logs of replicas end, for an unclean election.
    AskLogEnds = 10_026,
}

/// The kinds of encoded values: on disk, in requests between brokers, and in their responses. A kind without a comment
/// is the request that has this name in [`PeerApiKey`]. Types in tests have numbers from 250 on.
#[repr(u8)]
pub(crate) enum Kind {
    /// The last vote of a broker, in `meta.redb`.
    Vote = 1,
    /// A position in the metadata's Raft log, in `meta.redb`.
    LogId = 2,
    /// An entry of the metadata's Raft log, in `meta.redb`.
    Entry = 3,
    /// The last entry that was applied, and the members of the quorum at that point, in `meta.redb`.
    AppliedState = 4,
    /// A part of the metadata, in `meta.redb` and in snapshots.
    Row = 5,
    /// The broker and the cluster that own `meta.redb`.
    Identity = 6,
    /// A command that changes the metadata.
    Command = 7,
    Hello = 8,
    /// The response to `Hello`.
    Welcome = 9,
    AppendEntries = 10,
    /// The response to `AppendEntries`.
    EntriesAppended = 11,
    AskVote = 12,
    /// The response to `AskVote`.
    VoteAnswer = 13,
    InstallSnapshot = 14,
    /// The response to `InstallSnapshot`.
    SnapshotAnswer = 15,
    /// The id of the disk, in `meta.redb`.
    Origin = 16,
    Join = 17,
    /// The response to `Join`.
    Joined = 18,
    /// The response to `Commands`.
    Forwarded = 19,
    /// The response to all requests after which the connection has another use.
    Accepted = 20,
    Heartbeat = 21,
    /// The response to `Heartbeat`.
    HeartbeatAnswer = 22,
    AskQuorum = 23,
    /// The response to `AskQuorum`.
    QuorumAnswer = 24,
    Commands = 25,
    Replicate = 26,
    /// A message from a follower to its leader.
    FollowerMessage = 27,
    /// A message from a leader to its follower.
    Shipment = 28,
    ServeClient = 29,
    AskFile = 30,
    /// The response to `AskFile`.
    FileAnswer = 31,
    KeepFile = 32,
    /// The response to `KeepFile`.
    FileKept = 33,
    AskUnwritable = 34,
    /// The response to `AskUnwritable`.
    UnwritableAnswer = 35,
    Query = 36,
    /// The response to `Query`.
    QueryAnswer = 37,
    EndTransaction = 38,
    /// The response to `EndTransaction`.
    TransactionEnded = 39,
    JoinTransaction = 40,
    /// The response to `JoinTransaction`.
    TransactionJoined = 41,
    AskCommitted = 42,
    /// The response to `AskCommitted`.
    CommittedAnswer = 43,
    AskLevel = 44,
    /// The response to `AskLevel`.
    LevelAnswer = 45,
    PreVote = 46,
    /// The response to `PreVote`.
    PreVoteAnswer = 47,
    ServeHttpCaller = 48,
    AskSeed = 49,
    /// The response to `AskSeed`.
    SeedAnswer = 50,
    InviteSeed = 51,
    /// The response to `InviteSeed`.
    SeedInvited = 52,
    /// The index of a chunk, in a bucket.
    ChunkIndex = 53,
    /// The tiered objects that a backup needs, in a bucket.
    Pins = 54,
    /// A part of a backup's manifest, in a bucket.
    ManifestEntry = 55,
    BackupStep = 56,
    /// The response to `BackupStep`.
    BackupStepAnswer = 57,
    Syncing = 58,
    /// The response to `Syncing`.
    SyncingNoted = 59,
    AskLogEnds = 60,
    /// The response to `AskLogEnds`.
    LogEndsAnswer = 61,
}
