//! The layers of the two largest crates. `modules` checks the code against them.

/// The layers of the broker, from the top. Each module has the list of modules that it imports, which must be in lower
/// layers.
pub(crate) const BROKER: &[(&str, &str)] = &[
    // Starts all parts, so it imports nearly all modules. No module imports it.
    (
        "run",
        "server connection api backup admin broker gate tiering bucket quotas security transaction_peers hooks replication group transaction \
         coordinator write_order partition metadata metrics peer memory log config codec clock blocking durable_dir ids",
    ),
    // The path of a request.
    ("server", "connection api broker security config refusals address_counts"),
    ("connection", "api broker security log gathered_writes memory blocking refusals"),
    (
        "api",
        "admin broker tiering quotas security transaction_peers hooks partition metadata log group transaction memory \
         write_order config blocking ids",
    ),
    (
        "backup",
        "admin broker tiering security hooks replication group transaction partition metadata chunk peer log config codec \
         bucket own_problems blocking ids",
    ),
    ("admin", "broker quotas security metadata log peer group transaction config own_problems ids"),
    // The struct for request handlers. The modules below get only the parts that they use.
    (
        "broker",
        "tiering gate quotas security transaction_peers hooks replication partition metadata metrics group transaction memory \
         write_order config own_problems clock ids",
    ),
    (
        "tiering",
        "hooks partition metadata chunk metrics memory log config codec bucket own_problems clock blocking ids",
    ),
    ("quotas", "security metadata config ids"),
    // Authenticates clients and brokers, and decides what clients may do.
    ("security", "metadata peer refusals config clock blocking ids"),
    // Carries transactions between their coordinators and the leaders of partitions.
    ("transaction_peers", "group transaction write_order partition metadata peer codec ids"),
    ("hooks", "partition metadata metrics log memory config bucket ids"),
    ("replication", "partition metadata log peer gathered_writes config codec blocking ids"),
    // Groups and transactions use the common part of coordinators.
    ("group", "coordinator write_order log config clock blocking ids"),
    ("transaction", "coordinator write_order config clock ids"),
    ("coordinator", "write_order partition log blocking clock ids"),
    ("write_order", "partition metadata blocking"),
    ("partition", "metadata log config clock ids"),
    // Opens its file in the same way as the logs' files.
    ("metadata", "chunk log peer config codec durable_dir caught_panic clock ids"),
    ("chunk", "log codec bucket clock blocking ids"),
    // Implements the log's trait for counters.
    ("metrics", "log ids"),
    ("peer", "refusals address_counts codec ids"),
    // Modules with few imports, or none.
    ("gathered_writes", "memory"),
    ("memory", ""),
    ("gate", ""),
    ("config", "ids"),
    ("refusals", ""),
    ("address_counts", ""),
    ("codec", ""),
    // The broker takes these from broker/log and foundation/base.
    ("log", ""),
    ("bucket", ""),
    ("own_problems", ""),
    ("durable_dir", ""),
    ("caught_panic", ""),
    ("clock", ""),
    ("blocking", ""),
    ("ids", ""),
];

/// The layers of the runtime. A plugin is compiled, linked and started. Stages, sources and sinks run plugins, and
/// pipelines consist of those.
pub(crate) const RUNTIME: &[(&str, &str)] = &[
    // Runs pipelines.
    (
        "runtime",
        "batch clock environment grants inline limits partitioner pipeline plugin runner stage state time trial",
    ),
    // Makes stages, sources, sinks, ingests and views of a file. It loads and tries their plugins.
    (
        "pipeline",
        "batch clock engine environment grants growth inline limits loader outputs partitioner plugin runner stage state time",
    ),
    // Runs a plugin without a cluster, for its developer.
    (
        "trial",
        "batch call_size clock environment grants inline limits outputs plugin runner stage state time",
    ),
    // Links the interfaces that the modules below offer to plugins.
    ("loader", "engine plugin runner"),
    // Plugins in the path of produce and fetch. Their dead letters are written in the same way as a runner's records.
    ("inline", "batch limits plugin rejected_rows runner stage"),
    // A source or a sink is a stage whose plugin runs by itself and calls the host, also for HTTP requests.
    // The queue of a sink parks its records in state.
    (
        "runner",
        "batch call_size clock engine environment grants http limits outputs partitioner plugin printable \
         rejected_rows stage state",
    ),
    // Passes batches from a port through plugins to a port.
    (
        "stage",
        "batch call_size clock environment grants growth limits outputs own_plugins partitioner plugin printable \
         rejected_rows state time",
    ),
    ("call_size", "outputs plugin"),
    // Runs on the engine, with its limits and grants. Its outputs are checked.
    (
        "plugin",
        "batch clock engine environment grants http limits outputs passwords printable profile schemas state",
    ),
    // Values and timers of transforms. node/pipelines implements what it needs from disk and cluster.
    ("state", "batch clock growth limits partitioner time"),
    // Parts of a plugin: its code, its grants, and its outputs. None of these modules imports `plugin`.
    ("environment", "grants http profile schemas"),
    ("http", "clock grants limits outputs"),
    ("outputs", "batch limits printable"),
    ("engine", "clock grants limits"),
    ("rejected_rows", "batch"),
    ("time", "growth partitioner"),
    // Modules that all others may use, and that import none. Some are taken from runtime/planner.
    ("batch", ""),
    ("clock", ""),
    ("grants", ""),
    ("growth", ""),
    ("limits", ""),
    ("own_plugins", ""),
    ("partitioner", ""),
    ("passwords", ""),
    ("printable", ""),
    ("profile", ""),
    ("schemas", ""),
];
