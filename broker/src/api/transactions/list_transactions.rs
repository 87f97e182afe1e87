//! ListTransactions: lists the transactional ids that this broker coordinates (KIP-664).

use millstream_wire::ErrorCode;
use millstream_wire::list_transactions_request::ListTransactionsRequest;
use millstream_wire::list_transactions_response::{self, ListTransactionsResponse};
use regex_lite::{Regex, RegexBuilder};

use crate::api::error_code::of_transaction;
use crate::api::{Needs, RequestContext};
use crate::blocking::blocking;
use crate::ids::ProducerId;
use crate::security::acl::{Operation, ResourceType};
use crate::transaction::{ListTransactions, ListedTransaction, TransactionState};

pub(in crate::api) const NEEDS: Needs = &[(Operation::Describe, ResourceType::TransactionalId)];

/// The largest size of a compiled pattern. The time of a search depends on it.
const PATTERN_BYTES_MAX: usize = 16 * 1024;

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: ListTransactionsRequest<'_>,
) -> ListTransactionsResponse<'static> {
    let (error_code, listed) = match list(context, &request).await {
        Ok(listed) => (ErrorCode::NONE, listed),
        Err(error_code) => {
            context.count_error(error_code);
            (error_code, Vec::new())
        }
    };
    let state = |listed: ListedTransaction| list_transactions_response::TransactionState {
        transactional_id: listed.transactional_id.to_string().into(),
        producer_id: listed.producer_id.0,
        transaction_state: listed.state.as_str().into(),
    };
    let unknown = request.state_filters.into_iter().filter(|name| state_of(name).is_none());
    ListTransactionsResponse {
        error_code,
        unknown_state_filters: unknown.map(|name| name.into_owned().into()).collect(),
        transaction_states: listed.into_iter().map(state).collect(),
        ..Default::default()
    }
}

async fn list(
    context: &RequestContext,
    request: &ListTransactionsRequest<'_>,
) -> Result<Vec<ListedTransaction>, ErrorCode> {
    let pattern = match request.transactional_id_pattern.as_deref() {
        None | Some("") => None,
        Some(pattern) => Some(compile(pattern)?),
    };
    let states: Vec<_> = request.state_filters.iter().filter_map(|name| state_of(name)).collect();
    if states.is_empty() && !request.state_filters.is_empty() {
        return Ok(Vec::new());
    }
    let asked = ListTransactions {
        states,
        producer_ids: request.producer_id_filters.iter().copied().map(ProducerId).collect(),
        longer_than_ms: Some(request.duration_filter).filter(|duration_ms| *duration_ms >= 0),
    };
    let listed = context.broker.transactions.list(asked).await;
    let mut listed = listed.map_err(|error| of_transaction(error, context))?;
    listed.retain(|listed| {
        let id = listed.transactional_id.as_str();
        context.check_transactional_id(Operation::Describe, id).is_ok()
    });
    let Some(pattern) = pattern else { return Ok(listed) };
    let matches = move || {
        listed.retain(|listed| pattern.is_match(listed.transactional_id.as_str()));
        listed
    };
    Ok(blocking(matches).await)
}

fn state_of(name: &str) -> Option<TransactionState> {
    TransactionState::ALL.into_iter().find(|state| state.as_str() == name)
}

/// Compiles a pattern. As in Kafka, it must match the whole transactional id.
fn compile(pattern: &str) -> Result<Regex, ErrorCode> {
    let mut builder = RegexBuilder::new(&format!("^(?:{pattern})$"));
    builder.size_limit(PATTERN_BYTES_MAX).build().map_err(|_| ErrorCode::INVALID_REGULAR_EXPRESSION)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_whole_ids() {
        let check = |pattern: &str, id: &str, expected: Result<bool, ErrorCode>| {
            assert_eq!(compile(pattern).map(|pattern| pattern.is_match(id)), expected, "{pattern} {id}");
        };
        check("orders-.*", "orders-1", Ok(true));
        check("orders", "orders-1", Ok(false));
        check("a|b", "ab", Ok(false));
        check("(", "", Err(ErrorCode::INVALID_REGULAR_EXPRESSION));
        check("(a{100}){100}", "", Err(ErrorCode::INVALID_REGULAR_EXPRESSION));
    }
}
