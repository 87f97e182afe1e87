//! The table of the admin listener's routes. Each route is a type that names its query parameters, its body and its
//! response. The node can serve a route only with a handler of these types, and clients make requests with `request`.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::acls::{AclEntry, AclOutcomes, AclSelection};
use crate::backups::{Backup, BackupJob, BackupListParameters, BackupRequest, BackupStatus};
use crate::builds::{Build, Checkpoint, RebuildRequest};
use crate::cluster::{
    ChooseRequest, ClusterHealth, Controllers, ElectRequest, Goal, Invitation, Outcomes, Plan,
    RemoveBrokerParameters, StartRequest,
};
use crate::connections::ConnectionChecks;
use crate::dead_letters::{
    LetterPage, LetterTopic, LetterTopics, LetterTopicsParameters, LettersParameters, ReplayOutcome,
    ReplayRequest,
};
use crate::demo::Demo;
use crate::diff::{DiffRequest, PluginDiff};
use crate::error::FileProblem;
use crate::explain::{ExplainParameters, Explanation};
use crate::graph::Graph;
use crate::groups::{
    Group, GroupList, GroupListParameters, GroupParameters, GroupReset, ResetGroupParameters,
};
use crate::history::{History, HistoryParameters, Traffic, TrafficParameters};
use crate::limits::PrefixLimits;
use crate::logs::{Logs, LogsParameters};
use crate::openapi::{Content, Description};
use crate::pipelines::{
    AcknowledgeOutcome, AppliedFile, ApplyOutcome, ApplyRequest, FlushOutcome, Growth, Leftovers,
    PauseOutcome, RemoveOutcome, ResetOutcome, ResetRequest,
};
use crate::plan::{ApplyParameters, PipelinePlan, PlanRequest};
use crate::plugins::{
    ApproveRequest, DeployOutcome, DeployRequest, InspectedPlugin, ListedPlugins, RejectRequest,
    RollbackRequest, StoredPlugin,
};
use crate::queue::{QueueOrder, QueueOrderOutcome};
use crate::records::{
    ReadParameters, RecordLine, RecordPage, RecordsBody, SendOutcome, SendParameters, TopicRecord,
};
pub use crate::request::Method;
use crate::request::{Component, Empty, Lines, Request, Text, path_segment};
use crate::session::Session;
use crate::sql::{SqlColumns, SqlPipeline, SqlPipelineRequest, SqlRequest, SqlResult};
use crate::state::{StateParameters, StatePlaces, StorePage, StoreParameters};
use crate::status::{ReadyParameters, Status};
use crate::tap::{TapLine, TapParameters};
use crate::topics::{
    AddPartitionsRequest, ChangeSettingsRequest, CreateTopicRequest, CreatedTopic, DryRunParameters, Topic,
    TopicList, TopicListParameters, TopicSetting,
};
use crate::trial::{TrialOutcome, TrialRequest};
use crate::users::{CreateUserRequest, ListedToken, ListedUser, LoginRequest, NewLogin, PasswordRequest};

/// A method and a path, with the types of its requests and responses.
pub trait Endpoint {
    type Query;
    type Body;
    type Response;
    const METHOD: Method;
    /// Parameters stand in braces.
    const PATH: &'static str;

    fn description() -> Description;
}

/// Defines routes. Each has a summary, a name with the parameters of its path, a method, a path, the types of its
/// query, its body and its response, and the status codes of a success.
macro_rules! routes {
    ($(
        $summary:literal
        $name:ident($($parameter:ident),*): $method:ident $path:literal,
            $query:ty, $body:ty => $response:ty, $statuses:expr;
    )*) => {
        $(
            #[doc = concat!($summary, ".")]
            #[derive(Debug)]
            pub struct $name;

            impl $name {
                pub fn request($($parameter: &str),*) -> Request<$query, $body, $response> {
                    Request::new(Method::$method, format!($path $(, $parameter = path_segment($parameter))*))
                }
            }

            impl Endpoint for $name {
                type Query = $query;
                type Body = $body;
                type Response = $response;
                const METHOD: Method = Method::$method;
                const PATH: &'static str = $path;

                fn description() -> Description {
                    Description {
                        id: stringify!($name),
                        summary: $summary,
                        method: Method::$method,
                        path: $path,
                        statuses: &$statuses,
                        query: <$query>::content,
                        body: <$body>::content,
                        response: <$response>::content,
                    }
                }
            }
        )*

        /// Returns the descriptions of all routes.
        pub fn all() -> Vec<Description> {
            vec![$($name::description()),*]
        }
    };
}

routes! {
    "Answers while the process lives"
    Healthz(): Get "/healthz",
        Empty, Empty => Text, [200];

    "Answers while the node accepts records"
    Readyz(): Get "/readyz",
        ReadyParameters, Empty => Text, [200];

    "Returns the metrics of this node for Prometheus"
    Metrics(): Get "/metrics",
        Empty, Empty => Text, [200];

    "Returns the OpenAPI document of these routes"
    GetOpenApi(): Get "/v1/openapi.json",
        Empty, Empty => Value, [200];

    "Returns the status of the node and of all stages of the cluster"
    GetStatus(): Get "/v1/status",
        Empty, Empty => Status, [200];

    "Returns the last hour of traffic, lag and disks"
    GetHistory(): Get "/v1/history",
        HistoryParameters, Empty => History, [200];

    "Returns the present traffic of topics"
    GetTraffic(): Get "/v1/traffic",
        TrafficParameters, Empty => BTreeMap<String, Traffic>, [200];

    "Returns the parts and topics of a pipeline, and the ways of records between them"
    GetGraph(pipeline): Get "/v1/pipelines/{pipeline}/graph",
        Empty, Empty => Graph, [200];

    "Applies a pipeline whose records keep flowing, unless such a demo runs already"
    StartDemo(): Post "/v1/demo",
        Empty, Empty => Demo, [200];

    "Deletes a demo's pipeline and its topics"
    RemoveDemo(pipeline): Delete "/v1/demo/{pipeline}",
        Empty, Empty => Demo, [200];

    "Returns the log lines of plugins, from all brokers"
    GetLogs(): Get "/v1/logs",
        LogsParameters, Empty => Logs, [200];

    "Streams the records that pass a stage, from all brokers"
    Tap(): Get "/v1/tap",
        TapParameters, Empty => Lines<TapLine>, [200];

    "Runs a stage again from a checkpoint, and shows how it came to an output"
    Explain(): Get "/v1/explain",
        ExplainParameters, Empty => Explanation, [200];

    "Lists the partitions of the state of stages"
    ListState(): Get "/v1/state",
        StateParameters, Empty => StatePlaces, [200];

    "Reads entries of a store, from all brokers"
    ReadStore(pipeline, stage, store): Get "/v1/pipelines/{pipeline}/stages/{stage}/state/{store}",
        StoreParameters, Empty => StorePage, [200];

    "Retries or rejects records that wait in the queue of a sink. Its store `waiting` lists them"
    OrderQueue(pipeline, stage): Post "/v1/pipelines/{pipeline}/stages/{stage}/queue",
        Empty, QueueOrder => QueueOrderOutcome, [200];

    "Lists the topics with their numbers of partitions"
    ListTopics(): Get "/v1/topics",
        Empty, Empty => BTreeMap<String, i32>, [200];

    "Lists a page of the topics, with their sizes"
    SearchTopics(): Get "/v1/topic-list",
        TopicListParameters, Empty => TopicList, [200];

    "Creates a topic"
    CreateTopic(): Post "/v1/topics",
        Empty, CreateTopicRequest => CreatedTopic, [201];

    "Returns the partitions of a topic, and the stages that use it"
    GetTopic(name): Get "/v1/topics/{name}",
        Empty, Empty => Topic, [200];

    "Deletes a topic and its records"
    DeleteTopic(name): Delete "/v1/topics/{name}",
        Empty, Empty => Empty, [204];

    "Returns the settings of a topic"
    GetTopicSettings(name): Get "/v1/topics/{name}/settings",
        Empty, Empty => Vec<TopicSetting>, [200];

    "Sets and resets settings of a topic"
    ChangeTopicSettings(name): Post "/v1/topics/{name}/settings",
        Empty, ChangeSettingsRequest => Empty, [204];

    "Adds partitions to a topic, and names the stages that this stops"
    AddPartitions(name): Post "/v1/topics/{name}/partitions",
        DryRunParameters, AddPartitionsRequest => Growth, [200];

    "Lists a page of the consumer groups, with their lag"
    ListGroups(): Get "/v1/groups",
        GroupListParameters, Empty => GroupList, [200];

    "Returns the members, the offsets and the lag of a group"
    GetGroup(): Get "/v1/group",
        GroupParameters, Empty => Group, [200];

    "Deletes a group without members, and its offsets"
    DeleteGroup(): Delete "/v1/group",
        GroupParameters, Empty => Empty, [204];

    "Moves the committed offsets of a group without members"
    ResetGroup(): Post "/v1/group/reset",
        ResetGroupParameters, ResetRequest => GroupReset, [200];

    "Names the stages that more partitions of a topic would stop"
    CheckGrowth(name): Get "/v1/topics/{name}/growth",
        Empty, Empty => Growth, [200];

    "Returns a page of a topic's records; large ones are cut"
    ReadRecords(name): Get "/v1/topics/{name}/records",
        ReadParameters, Empty => RecordPage, [200];

    "Writes JSON or JSON lines to a topic, and answers when the records are on disk"
    SendRecords(name): Post "/v1/topics/{name}/records",
        SendParameters, RecordsBody => SendOutcome, [200];

    "Returns one record, whole"
    ReadRecord(name, partition, offset): Get "/v1/topics/{name}/records/{partition}/{offset}",
        Empty, Empty => TopicRecord, [200];

    "Streams the new records of a topic, or a sample of them"
    FollowTopic(name): Get "/v1/topics/{name}/follow",
        ReadParameters, Empty => Lines<RecordLine>, [200];

    "Streams the records that meet some conditions, and the progress of the search"
    SearchTopic(name): Get "/v1/topics/{name}/search",
        ReadParameters, Empty => Lines<RecordLine>, [200];

    "Streams whole records; breaks off if it can't return all of them"
    ExportTopic(name): Get "/v1/topics/{name}/export",
        ReadParameters, Empty => Lines<TopicRecord>, [200];

    "Lists the dead letter topics, with their stages and the letters that wait"
    ListLetterTopics(): Get "/v1/dead-letters",
        LetterTopicsParameters, Empty => LetterTopics, [200];

    "Counts the dead letters of a topic that wait, by cause"
    GetLetterTopic(name): Get "/v1/dead-letters/{name}",
        Empty, Empty => LetterTopic, [200];

    "Returns a page of dead letters"
    ListLetters(name): Get "/v1/dead-letters/{name}/letters",
        LettersParameters, Empty => LetterPage, [200];

    "Replays or dismisses one dead letter, those of a cause, or all"
    ReplayLetters(name): Post "/v1/dead-letters/{name}/replay",
        Empty, ReplayRequest => ReplayOutcome, [200];

    "Lists the uploaded components"
    ListUploads(): Get "/v1/plugins",
        Empty, Empty => Vec<StoredPlugin>, [200];

    "Uploads a component"
    Upload(sha256): Put "/v1/plugins/{sha256}",
        Empty, Component => Empty, [204];

    "Uploads a component, and returns its sha-256"
    AddUpload(): Post "/v1/plugins",
        Empty, Component => StoredPlugin, [200];

    "Describes an uploaded component: its form, its contract, and the grants that it needs"
    InspectUpload(sha256): Get "/v1/plugins/{sha256}",
        Empty, Empty => InspectedPlugin, [200];

    "Returns the JSON Schema of pipeline files, with the configurations of the built-in plugins"
    GetPipelineSchema(): Get "/v1/pipeline-schema",
        Empty, Empty => Value, [200];

    "Returns the file of a pipeline as it was applied last"
    GetPipelineFile(pipeline): Get "/v1/pipelines/{pipeline}/file",
        Empty, Empty => AppliedFile, [200];

    "Lists the names of the pipelines"
    ListPipelines(): Get "/v1/pipelines",
        Empty, Empty => Vec<String>, [200];

    "Applies a pipeline's file"
    Apply(): Post "/v1/pipelines",
        ApplyParameters, ApplyRequest => ApplyOutcome, [200];

    "Returns the changes that applying a pipeline's file would make"
    PlanPipeline(): Post "/v1/plans",
        ApplyParameters, PlanRequest => PipelinePlan, [200];

    "Returns the problems of a pipeline's file"
    Validate(): Post "/v1/pipelines/validate",
        Empty, ApplyRequest => Vec<FileProblem>, [200];

    "Lets the sources and sinks of a pipeline's file try their connections"
    CheckConnections(): Post "/v1/connection-checks",
        Empty, ApplyRequest => ConnectionChecks, [200];

    "Passes records through a stage of a pipeline's file, and stores nothing"
    TryStage(): Post "/v1/trials",
        Empty, TrialRequest => TrialOutcome, [200];

    "Answers a SQL query over topics that the client may read, and stores nothing"
    AskSql(): Post "/v1/sql",
        Empty, SqlRequest => SqlResult, [200];

    "Returns the file of a pipeline that would keep the result of a SQL query"
    DraftSqlPipeline(): Post "/v1/sql/pipeline",
        Empty, SqlPipelineRequest => SqlPipeline, [200];

    "Returns the columns of a topic for SQL: the known ones, or else those of its records"
    GetTopicColumns(name): Get "/v1/topics/{name}/columns",
        Empty, Empty => SqlColumns, [200];

    "Deletes a pipeline"
    DeletePipeline(pipeline): Delete "/v1/pipelines/{pipeline}",
        Empty, Empty => RemoveOutcome, [200];

    "Returns what the deletion of a pipeline would leave in other systems"
    GetLeftovers(pipeline): Get "/v1/pipelines/{pipeline}/leftovers",
        Empty, Empty => Leftovers, [200];

    "Pauses a pipeline, removes what it keeps in other systems, and deletes it if that succeeds"
    CleanUpPipeline(pipeline): Post "/v1/pipelines/{pipeline}/clean-up",
        Empty, Empty => RemoveOutcome, [200];

    "Pauses a pipeline"
    Pause(pipeline): Post "/v1/pipelines/{pipeline}/pause",
        Empty, Empty => PauseOutcome, [200];

    "Resumes a pipeline"
    Resume(pipeline): Post "/v1/pipelines/{pipeline}/resume",
        Empty, Empty => PauseOutcome, [200];

    "Waits until a pipeline has no lag, and closes its windows"
    Flush(pipeline): Post "/v1/pipelines/{pipeline}/flush",
        Empty, Empty => FlushOutcome, [200];

    "Accepts that a pipeline has lost input, and starts the stages again that this has stopped"
    Acknowledge(pipeline): Post "/v1/pipelines/{pipeline}/acknowledge",
        Empty, Empty => AcknowledgeOutcome, [200];

    "Resets the offsets of a paused pipeline"
    Reset(pipeline): Post "/v1/pipelines/{pipeline}/reset",
        Empty, ResetRequest => ResetOutcome, [200];

    "Lists the checkpoints of a pipeline"
    ListCheckpoints(pipeline): Get "/v1/pipelines/{pipeline}/checkpoints",
        Empty, Empty => Vec<Checkpoint>, [200];

    "Takes a checkpoint"
    TakeCheckpoint(pipeline): Post "/v1/pipelines/{pipeline}/checkpoints",
        Empty, Empty => Checkpoint, [200];

    "Deletes a checkpoint"
    DeleteCheckpoint(pipeline, id): Delete "/v1/pipelines/{pipeline}/checkpoints/{id}",
        Empty, Empty => Empty, [204];

    "Starts to compute the results of a pipeline again, beside its running version"
    Rebuild(pipeline): Post "/v1/pipelines/{pipeline}/rebuild",
        Empty, RebuildRequest => Build, [200];

    "Returns the present or the last build of a pipeline"
    GetBuild(pipeline): Get "/v1/pipelines/{pipeline}/build",
        Empty, Empty => Build, [200];

    "Lets a held build replace the running version"
    PromoteBuild(pipeline): Post "/v1/pipelines/{pipeline}/build/promote",
        Empty, Empty => Build, [200];

    "Ends a build, and keeps the running version"
    AbortBuild(pipeline): Post "/v1/pipelines/{pipeline}/build/abort",
        Empty, Empty => Build, [200];

    "Pauses a stage, source or sink"
    PauseStage(pipeline, stage): Post "/v1/pipelines/{pipeline}/stages/{stage}/pause",
        Empty, Empty => PauseOutcome, [200];

    "Resumes a stage, source or sink"
    ResumeStage(pipeline, stage): Post "/v1/pipelines/{pipeline}/stages/{stage}/resume",
        Empty, Empty => PauseOutcome, [200];

    "Closes the windows of a stage whose input has ended"
    FlushStage(pipeline, stage): Post "/v1/pipelines/{pipeline}/stages/{stage}/flush",
        Empty, Empty => FlushOutcome, [200];

    "Accepts that a stage or sink has lost input, and starts it again if this has stopped it"
    AcknowledgeStage(pipeline, stage): Post "/v1/pipelines/{pipeline}/stages/{stage}/acknowledge",
        Empty, Empty => AcknowledgeOutcome, [200];

    "Resets the offsets of a paused stage, source or sink"
    ResetStage(pipeline, stage): Post "/v1/pipelines/{pipeline}/stages/{stage}/reset",
        Empty, ResetRequest => ResetOutcome, [200];

    "Lists the versions of all plugins, by pipeline and plugin"
    ListVersions(): Get "/v1/versions",
        Empty, Empty => ListedPlugins, [200];

    "Deploys a version of a plugin; 202 if the version waits for approval"
    Deploy(pipeline, plugin): Post "/v1/pipelines/{pipeline}/plugins/{plugin}/deploy",
        Empty, DeployRequest => DeployOutcome, [200, 202];

    "Compares the outputs of a new version with those of the running one, and writes nothing"
    DiffPlugin(pipeline, plugin): Post "/v1/pipelines/{pipeline}/plugins/{plugin}/diff",
        Empty, DiffRequest => PluginDiff, [200];

    "Rolls a plugin back to an earlier version"
    RollBack(pipeline, plugin): Post "/v1/pipelines/{pipeline}/plugins/{plugin}/rollback",
        Empty, RollbackRequest => DeployOutcome, [200];

    "Makes the canary the active version"
    Promote(pipeline, plugin): Post "/v1/pipelines/{pipeline}/plugins/{plugin}/promote",
        Empty, Empty => DeployOutcome, [200];

    "Approves the version that waits"
    Approve(pipeline, plugin): Post "/v1/pipelines/{pipeline}/plugins/{plugin}/approve",
        Empty, ApproveRequest => DeployOutcome, [200];

    "Rejects the version that waits"
    Reject(pipeline, plugin): Post "/v1/pipelines/{pipeline}/plugins/{plugin}/reject",
        Empty, RejectRequest => DeployOutcome, [200];

    "Lists the limits of prefixes"
    ListLimits(): Get "/v1/limits",
        Empty, Empty => BTreeMap<String, PrefixLimits>, [200];

    "Replaces the limits of a prefix"
    SetLimits(prefix): Put "/v1/limits/{prefix}",
        Empty, PrefixLimits => PrefixLimits, [200];

    "Deletes the limits of a prefix"
    DeleteLimits(prefix): Delete "/v1/limits/{prefix}",
        Empty, Empty => Empty, [204];

    "Returns the brokers and the problems of the cluster"
    GetCluster(): Get "/v1/cluster",
        Empty, Empty => ClusterHealth, [200];

    "Starts moves of replicas"
    StartMoves(): Post "/v1/cluster/moves",
        Empty, StartRequest => Outcomes, [200];

    "Cancels all moves of replicas"
    CancelMoves(): Delete "/v1/cluster/moves",
        Empty, Empty => Outcomes, [200];

    "Plans moves of replicas, and moves nothing"
    PlanMoves(): Post "/v1/cluster/moves/plan",
        Empty, Goal => Plan, [200];

    "Removes every throttle of replication"
    LiftThrottle(): Delete "/v1/cluster/throttle",
        Empty, Empty => Empty, [204];

    "Elects leaders of partitions"
    Elect(): Post "/v1/cluster/elections",
        Empty, ElectRequest => Outcomes, [200];

    "Removes a stopped broker from the cluster"
    RemoveBroker(id): Delete "/v1/cluster/brokers/{id}",
        RemoveBrokerParameters, Empty => Empty, [204];

    "Lists the brokers that vote on the metadata"
    GetControllers(): Get "/v1/cluster/controllers",
        Empty, Empty => Controllers, [200];

    "Chooses the brokers that vote on the metadata"
    ChooseControllers(): Put "/v1/cluster/controllers",
        Empty, ChooseRequest => Controllers, [200];

    "Creates a token with which one new broker joins"
    Invite(): Post "/v1/cluster/invitations",
        Empty, Empty => Invitation, [200];

    "Lists the backups in a bucket, the oldest first"
    ListBackups(): Get "/v1/backups",
        BackupListParameters, Empty => Vec<Backup>, [200];

    "Returns the last backup, and the last jobs with their progress"
    GetBackupStatus(): Get "/v1/backups/jobs",
        Empty, Empty => BackupStatus, [200];

    "Starts a job that creates, verifies, deletes or restores a backup; also needs ALTER on the cluster"
    StartBackupJob(): Post "/v1/backups/jobs",
        Empty, BackupRequest => BackupJob, [202];

    "Cancels the running backup job"
    CancelBackupJob(): Delete "/v1/backups/jobs",
        Empty, Empty => BackupJob, [200];

    "Returns the client's user and permissions, and the kind of this node"
    GetSession(): Get "/v1/session",
        Empty, Empty => Session, [200];

    "Creates a token for the user and the password of this request"
    LogIn(): Post "/v1/login",
        Empty, LoginRequest => NewLogin, [200];

    "Revokes the token of this request"
    LogOut(): Delete "/v1/login",
        Empty, Empty => Empty, [204];

    "Lists the valid tokens"
    ListTokens(): Get "/v1/tokens",
        Empty, Empty => Vec<ListedToken>, [200];

    "Revokes a token"
    RevokeToken(id): Delete "/v1/tokens/{id}",
        Empty, Empty => Empty, [204];

    "Lists the users"
    ListUsers(): Get "/v1/users",
        Empty, Empty => Vec<ListedUser>, [200];

    "Creates a user"
    CreateUser(): Post "/v1/users",
        Empty, CreateUserRequest => ListedUser, [201];

    "Sets the password of a user, whose tokens end"
    SetPassword(name): Put "/v1/users/{name}/password",
        Empty, PasswordRequest => ListedUser, [200];

    "Deletes a user"
    DeleteUser(name): Delete "/v1/users/{name}",
        Empty, Empty => Empty, [204];

    "Lists the access control entries"
    ListAcls(): Get "/v1/acls",
        Empty, Empty => Vec<AclEntry>, [200];

    "Adds access control entries"
    AddAcls(): Post "/v1/acls",
        Empty, Vec<AclEntry> => AclOutcomes, [200];

    "Removes the selected access control entries"
    RemoveAcls(): Post "/v1/acls/remove",
        Empty, Vec<AclSelection> => AclOutcomes, [200];
}
