//! Decides what a member does after an error of its coordinator.

use millstream_wire::ErrorCode;

use crate::error::ClientError;

/// The reason why a membership ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ended {
    /// The group rebalances: release the partitions, and join as the same member.
    Rebalance,
    /// The group has rebalanced without the member: join at once, as the same member.
    Fenced,
    /// The group does not know the member any more: join at once, as a new member.
    Forgotten,
    /// Another member has the same instance id. After a failover, this may be the member itself under an earlier
    /// member id, because the new coordinator never received the last one. Join as a new member, but not at once: two
    /// nodes with the same instance id by mistake would fence each other without end.
    Displaced,
}

/// The next step after an error of JoinGroup, SyncGroup or Heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AfterError {
    Rejoin(Ended),
    /// The coordinator is unavailable or has moved: wait, then continue as the same member with the current
    /// coordinator.
    Retry,
    /// Waiting would not help: fail.
    Fail,
}

impl AfterError {
    pub(crate) fn of(error: &ClientError) -> Self {
        match error {
            ClientError::Refused { code, .. } => match *code {
                ErrorCode::REBALANCE_IN_PROGRESS => Self::Rejoin(Ended::Rebalance),
                ErrorCode::ILLEGAL_GENERATION => Self::Rejoin(Ended::Fenced),
                ErrorCode::UNKNOWN_MEMBER_ID => Self::Rejoin(Ended::Forgotten),
                ErrorCode::FENCED_INSTANCE_ID => Self::Rejoin(Ended::Displaced),
                code if code.is_retriable() => Self::Retry,
                _ => Self::Fail,
            },
            error if error.is_retriable() => Self::Retry,
            _ => Self::Fail,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::CallError;
    use crate::transport::TransportError;
    use millstream_wire::ApiKey;

    #[test]
    fn each_error_has_its_next_step() {
        let table = [
            (ErrorCode::REBALANCE_IN_PROGRESS, AfterError::Rejoin(Ended::Rebalance)),
            (ErrorCode::ILLEGAL_GENERATION, AfterError::Rejoin(Ended::Fenced)),
            (ErrorCode::UNKNOWN_MEMBER_ID, AfterError::Rejoin(Ended::Forgotten)),
            (ErrorCode::NOT_COORDINATOR, AfterError::Retry),
            (ErrorCode::COORDINATOR_NOT_AVAILABLE, AfterError::Retry),
            (ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, AfterError::Retry),
            (ErrorCode::FENCED_INSTANCE_ID, AfterError::Rejoin(Ended::Displaced)),
            (ErrorCode::INCONSISTENT_GROUP_PROTOCOL, AfterError::Fail),
            (ErrorCode::INVALID_SESSION_TIMEOUT, AfterError::Fail),
            (ErrorCode::GROUP_MAX_SIZE_REACHED, AfterError::Fail),
            (ErrorCode::GROUP_AUTHORIZATION_FAILED, AfterError::Fail),
            (ErrorCode::INVALID_GROUP_ID, AfterError::Fail),
        ];
        for (code, expected) in table {
            let error = ClientError::Refused { key: ApiKey::JoinGroup, code };
            assert_eq!(AfterError::of(&error), expected, "{code:?}");
        }
    }

    #[test]
    fn a_lost_answer_is_retried() {
        let lost = TransportError::Unreachable("reset".into());
        assert_eq!(AfterError::of(&CallError::from(lost).into()), AfterError::Retry);
    }
}
