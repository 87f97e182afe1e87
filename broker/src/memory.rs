//! Budgets for memory whose size clients determine: requests, responses, decompressed batches, and fetch sessions. All
//! connections share them.

mod fetch_sessions;
mod request_budget;
mod response_budget;

pub(crate) use millstream_log::decompression::Decompression;

pub(crate) use self::fetch_sessions::{FetchSessions, SessionHolder, SessionPlace};
pub(crate) use self::request_budget::{RequestBudget, RequestLease, RequestShare};
pub(crate) use self::response_budget::{ResponseBudget, ResponseLease, ResponseSlice};
