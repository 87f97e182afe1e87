//! Checks that the server's WAL is the one that the position was read from. After a failover or a restore, the same
//! LSNs stand for other transactions.

use std::time::Duration;

use millstream_sdk::{Error, Result};
use postgres_client::{Connection, Data, Failure};
use serde::{Deserialize, Serialize};

use crate::capture::Capture;
use crate::pgoutput::{self, Event};
use crate::position::{Lsn, Position, RESET};
use crate::replication::{TICK, explain};
use crate::slot::Slot;
use crate::stream;

/// Two standbys that are promoted may choose the same id, so the start is a part of a timeline's identity.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Timeline {
    id: u32,
    start: Lsn,
}

/// The timelines of a server.
pub(crate) struct History {
    pub(crate) current: Timeline,
    /// Each earlier timeline, with the place at which the server has left it.
    forks: Vec<(Timeline, Lsn)>,
}

/// The last transaction with changes, or the snapshot if there was none. No change lies between it and the position.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Landmark {
    pub(crate) lsn: Lsn,
    /// The transaction's id, and the time of its commit.
    pub(crate) commit: Option<(u32, i64)>,
}

impl History {
    pub(crate) fn read(replication: &mut Connection, id: u32) -> Result<Self> {
        if id == 1 {
            return Self::parse(id, "");
        }
        let file = replication.query(&format!("TIMELINE_HISTORY {id}"));
        match file {
            Ok(rows) => Self::parse(id, rows.first().ok_or_else(Failure::malformed)?.text(1)),
            // Like the server, take a timeline without a history file for the first one.
            Err(failure) if failure.code == "58P01" => Self::parse(id, ""),
            Err(failure) => Err(failure.during("can't read the history of the timeline").into()),
        }
    }

    fn parse(id: u32, file: &str) -> Result<Self> {
        let mut forks = Vec::new();
        let mut start = Lsn(0);
        for line in file.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let mut words = line.split_whitespace();
            let id = words.next().and_then(|id| id.parse().ok()).ok_or_else(Failure::malformed)?;
            let end = Lsn::parse(words.next().unwrap_or_default())?;
            forks.push((Timeline { id, start }, end));
            start = end;
        }
        Ok(Self { current: Timeline { id, start }, forks })
    }

    /// Returns an error unless the position lies in this history. `confirmed` is the place of the slot.
    pub(crate) fn check(&self, position: &Position, confirmed: Option<Lsn>) -> Result<()> {
        let current = self.current.id;
        let mut forks = self.forks.iter();
        let fork = match position.timeline {
            Some(timeline) if timeline == self.current => None,
            Some(timeline) => Some(forks.find(|(known, _)| *known == timeline).ok_or_else(|| {
                Error::stop(format!(
                    "the server's timeline {current} does not descend from the timeline {} of the saved position: it \
                     is a former primary, another standby, or a restored backup. Connect to the current primary. {RESET}",
                    timeline.id
                ))
            })?),
            // Release 0.3 saved no timeline. The slot shows the last one on which the source has confirmed a change.
            None => forks.find(|(_, end)| confirmed.is_some_and(|confirmed| confirmed <= *end)),
        };
        match fork {
            Some((left, end)) if position.lsn > *end || (position.lsn == *end && position.is_inside()) => {
                Err(Error::stop(format!(
                    "the saved position {} lies beyond {end}, where the server forked from timeline {} in a failover \
                     or a restore. The topic may have changes that the database has lost. {RESET}",
                    position.lsn, left.id
                )))
            }
            _ => Ok(()),
        }
    }
}

/// Reads the slot from the landmark to the position, and returns an error if it has other changes than before. This
/// finds a restored copy of the server's disk, which has the slot and begins no new timeline.
pub(crate) fn check_landmark(capture: &mut Capture<'_>) -> Result<()> {
    let position = &capture.outbox.position;
    let end = position.lsn;
    let Some(landmark) = position.landmark else { return Ok(()) };
    if Slot::of(&mut capture.sql, position)?.confirmed == Some(end) && !position.is_inside() {
        return Ok(());
    }
    let mut replication = stream::start(capture, landmark.lsn)?;
    // Until the slot was locked, a former connection could still move it.
    let confirmed = Slot::of(&mut capture.sql, &capture.outbox.position)?.confirmed;
    let mut is_awaited = landmark.commit.is_some() && confirmed <= Some(landmark.lsn);
    let mut is_in_landmark = false;
    loop {
        let data = replication.connection.read(TICK);
        let (now_ms, event) = match data.map_err(|failure| explain(failure, "can't read the next change"))? {
            Data::Bytes(bytes) => pgoutput::parse(bytes)?,
            Data::Pending => {
                replication.note_silence(&mut capture.sql)?;
                replication.connection.send_data(&pgoutput::confirmation(Lsn(0), 0, true))?;
                continue;
            }
            Data::Started | Data::End => return Err(stream::ended()),
        };
        replication.silence = Duration::ZERO;
        let reached = match event {
            Event::Begin { commit, time_ms, id } => {
                is_in_landmark = landmark == Landmark { lsn: commit, commit: Some((id, time_ms)) };
                is_awaited &= !is_in_landmark;
                commit
            }
            Event::Commit { end } => end,
            Event::Keepalive { lsn, wants_reply } => {
                if wants_reply {
                    replication.connection.send_data(&pgoutput::confirmation(Lsn(0), now_ms, false))?;
                }
                lsn
            }
            Event::Row { .. } | Event::Truncate(_) if !is_in_landmark => break,
            _ => continue,
        };
        if is_awaited && reached > landmark.lsn {
            break;
        }
        if !is_awaited && reached >= end {
            return Ok(());
        }
    }
    Err(Error::stop(format!(
        "the WAL before the saved position {end} has other changes than the source has read: the database was restored \
         from a backup. {RESET}"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_must_lie_before_the_fork_of_its_timeline() {
        let history =
            History::parse(4, "1\t0/10\tno recovery target\n\n# note\n2\t0/20\tat a point\n").unwrap();
        for (timeline, lsn, changes, confirmed, is_valid) in [
            (Some((1, 0)), 16, 0, 1, true),
            (Some((1, 0)), 16, 1, 1, false),
            (Some((1, 0)), 17, 0, 17, false),
            (Some((2, 16)), 32, 0, 1, true),
            (Some((2, 15)), 20, 0, 1, false),
            (Some((3, 32)), 40, 0, 1, false),
            (Some((4, 32)), 99, 0, 1, true),
            (Some((4, 33)), 99, 0, 1, false),
            (None, 16, 0, 1, true),
            (None, 17, 0, 16, false),
            (None, 30, 0, 17, true),
            (None, 40, 0, 30, false),
            (None, 40, 0, 33, true),
        ] {
            let timeline = timeline.map(|(id, start)| Timeline { id, start: Lsn(start) });
            let position = Position { timeline, lsn: Lsn(lsn), changes, ..Position::default() };
            assert_eq!(history.check(&position, Some(Lsn(confirmed))).is_ok(), is_valid, "{position:?}");
        }
        assert!(History::parse(2, "1").is_err());
    }
}
