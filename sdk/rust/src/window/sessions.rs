//! The open sessions of a key, in a tree that is ordered by their ends.
//!
//! Most keys have few sessions, and the root holds them all. The pages of a larger tree are entries of another store.
//! Each key has a timer that is not later than the close of its first session.

use std::mem;
use std::ops::Range;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::settings::Settings;
use super::stored::{self, Stored};
use super::{Window, Windows};
use crate::{Clock, Result, State};

/// Most sessions of a node, and most pages below one.
const SESSIONS_MAX: usize = 8;
const PAGES_MAX: usize = 32;

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Root<T> {
    open: Node<T>,
    /// The number of pages that were made.
    #[serde(default, skip_serializing_if = "is_zero")]
    pages_made: u64,
    /// The end of the last session that has closed. An earlier record would have been a part of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    closed_until: Option<i64>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Node<T> {
    Sessions(Vec<Window<T>>),
    /// The last end in each page, and the page's number.
    Pages(Vec<(i64, u64)>),
}

/// The pages of all keys. None of them is empty.
pub(super) struct Pages<T>(pub(super) State<Node<T>>);

fn is_zero(number: &u64) -> bool {
    *number == 0
}

impl<T: Serialize + DeserializeOwned + Clone + 'static> Windows<T> {
    /// Adds a record, whose session alone would be `reach`. Returns its session, or `None` if it is late.
    pub(super) fn update_session(
        &mut self,
        key: &[u8],
        reach: Range<i64>,
        now: i64,
        settings: &Settings,
        change: &mut impl FnMut(Option<T>) -> T,
    ) -> Result<Option<Window<T>>> {
        let mut root = self.root(key)?;
        if Some(reach.start) < root.closed_until {
            return Ok(None);
        }
        let Range { mut start, mut end } = reach;
        let mut joined: Option<T> = None;
        let touches = |session: &Window<T>| session.start < reach.end;
        while let Some(session) = self.pages.take(key, &mut root.open, reach.start, &touches)? {
            joined = Some(match (joined, &self.join) {
                (None, _) => session.value,
                (Some(value), Some(join)) => join(value, session.value),
                // These are the last sessions before other windows, and the plugin can't join them any more.
                (Some(value), None) => {
                    end = session.start;
                    self.pages.insert(key, &mut root, session)?;
                    joined = Some(value);
                    break;
                }
            });
            start = start.min(session.start);
            end = end.max(session.end);
        }
        if joined.is_none() {
            if !settings.is_open(end, now) {
                return Ok(None);
            }
            self.timers.set(Clock::Event, key, settings.closes(end))?;
        }
        let session = Window { start, end, value: change(joined) };
        self.pages.insert(key, &mut root, session.clone())?;
        self.entries.put(key, Stored::Sessions(root))?;
        Ok(Some(session))
    }

    /// Returns the sessions of the page that would have one with this end.
    pub(super) fn sessions_around(&self, key: &[u8], end: i64) -> Result<Vec<Window<T>>> {
        let Some(Stored::Sessions(Root { mut open, .. })) = self.entries.get(key)? else {
            return Ok(Vec::new());
        };
        loop {
            let pages = match open {
                Node::Sessions(sessions) => return Ok(sessions),
                Node::Pages(pages) => pages,
            };
            let Some((_, number)) = pages.iter().find(|(last, _)| *last >= end) else {
                return Ok(Vec::new());
            };
            open = self.pages.get(key, *number)?;
        }
    }

    /// Removes and returns the sessions that close at this time or before it.
    pub(super) fn close_sessions(
        &mut self,
        key: &[u8],
        at: i64,
        settings: &Settings,
    ) -> Result<Vec<Window<T>>> {
        let mut closed = Vec::new();
        let Some(Stored::Sessions(mut root)) = self.entries.get(key)? else { return Ok(closed) };
        let is_due = |session: &Window<T>| settings.closes(session.end) <= at;
        while let Some(session) = self.pages.take(key, &mut root.open, i64::MIN, &is_due)? {
            root.closed_until = Some(session.end);
            closed.push(session);
        }
        if root.open.last_end().is_none() && expiry(&root, settings) <= at {
            self.entries.delete(key)?;
            return Ok(closed);
        }
        self.set_session_timer(key, &root, settings)?;
        if !closed.is_empty() {
            self.entries.put(key, Stored::Sessions(root))?;
        }
        Ok(closed)
    }

    /// Sets the timer that closes the first session, or else deletes the root.
    pub(super) fn set_session_timer(
        &mut self,
        key: &[u8],
        root: &Root<T>,
        settings: &Settings,
    ) -> Result<()> {
        let first_end = self.pages.first_end(key, &root.open)?;
        self.timers.set(
            Clock::Event,
            key,
            first_end.map_or(expiry(root, settings), |end| settings.closes(end)),
        )
    }

    /// Stores the sessions of a key that has no root.
    pub(super) fn adopt_sessions(
        &mut self,
        key: &[u8],
        sessions: Vec<Window<T>>,
        settings: &Settings,
    ) -> Result<()> {
        let mut root = self.root(key)?;
        for session in sessions {
            self.pages.insert(key, &mut root, session)?;
        }
        self.set_session_timer(key, &root, settings)?;
        self.entries.put(key, Stored::Sessions(root))
    }

    fn root(&self, key: &[u8]) -> Result<Root<T>> {
        match self.entries.get(key)? {
            Some(Stored::Sessions(root)) => Ok(root),
            None => Ok(Root { open: Node::Sessions(Vec::new()), pages_made: 0, closed_until: None }),
            Some(_) => Err(stored::taken(key)),
        }
    }
}

/// Returns the time from which a root without sessions is not needed: a record of its last session is late anyway.
fn expiry<T>(root: &Root<T>, settings: &Settings) -> i64 {
    let reach = root.closed_until.and_then(|end| settings.session_reach(end - 1));
    reach.map_or(0, |reach| settings.closes(reach.end))
}

impl<T> Node<T> {
    fn last_end(&self) -> Option<i64> {
        match self {
            Self::Sessions(sessions) => sessions.last().map(|session| session.end),
            Self::Pages(pages) => pages.last().map(|(end, _)| *end),
        }
    }

    /// Removes and returns the later half, if the node is too large.
    fn split(&mut self) -> Option<Self> {
        match self {
            Self::Sessions(sessions) => (sessions.len() > SESSIONS_MAX)
                .then(|| Self::Sessions(sessions.split_off(sessions.len() / 2))),
            Self::Pages(pages) => {
                (pages.len() > PAGES_MAX).then(|| Self::Pages(pages.split_off(pages.len() / 2)))
            }
        }
    }
}

impl<T: Serialize + DeserializeOwned + Clone + 'static> Pages<T> {
    /// Removes and returns the first session that ends after a time, if it is `wanted`.
    fn take(
        &mut self,
        key: &[u8],
        node: &mut Node<T>,
        after: i64,
        wanted: &dyn Fn(&Window<T>) -> bool,
    ) -> Result<Option<Window<T>>> {
        let pages = match node {
            Node::Sessions(sessions) => {
                let index = sessions.partition_point(|session| session.end <= after);
                return Ok(sessions.get(index).is_some_and(wanted).then(|| sessions.remove(index)));
            }
            Node::Pages(pages) => pages,
        };
        let index = pages.partition_point(|(end, _)| *end <= after);
        let Some(&(_, number)) = pages.get(index) else { return Ok(None) };
        let mut page = self.get(key, number)?;
        let Some(session) = self.take(key, &mut page, after, wanted)? else { return Ok(None) };
        if page.last_end().is_some() {
            pages[index] = self.put(key, number, page)?;
            return Ok(Some(session));
        }
        self.0.delete(page_key(key, number))?;
        pages.remove(index);
        if pages.is_empty() {
            *node = Node::Sessions(Vec::new());
        }
        Ok(Some(session))
    }

    fn insert(&mut self, key: &[u8], root: &mut Root<T>, session: Window<T>) -> Result<()> {
        let Root { open, pages_made, .. } = root;
        self.insert_below(key, open, pages_made, session)?;
        if let Some(later) = open.split() {
            let earlier = mem::replace(open, Node::Sessions(Vec::new()));
            *open = Node::Pages(vec![self.add(key, pages_made, earlier)?, self.add(key, pages_made, later)?]);
        }
        Ok(())
    }

    /// Adds a session. The node may be too large afterwards.
    fn insert_below(
        &mut self,
        key: &[u8],
        node: &mut Node<T>,
        made: &mut u64,
        session: Window<T>,
    ) -> Result<()> {
        let pages = match node {
            Node::Sessions(sessions) => {
                sessions.insert(sessions.partition_point(|other| other.end < session.end), session);
                return Ok(());
            }
            Node::Pages(pages) => pages,
        };
        let index = pages.partition_point(|(end, _)| *end < session.end).min(pages.len() - 1);
        let (_, number) = pages[index];
        let mut page = self.get(key, number)?;
        self.insert_below(key, &mut page, made, session)?;
        if let Some(later) = page.split() {
            pages.insert(index + 1, self.add(key, made, later)?);
        }
        pages[index] = self.put(key, number, page)?;
        Ok(())
    }

    fn first_end(&self, key: &[u8], node: &Node<T>) -> Result<Option<i64>> {
        match node {
            Node::Sessions(sessions) => Ok(sessions.first().map(|session| session.end)),
            Node::Pages(pages) => self.first_end(key, &self.get(key, pages[0].1)?),
        }
    }

    fn get(&self, key: &[u8], number: u64) -> Result<Node<T>> {
        Ok(self.0.get(page_key(key, number))?.unwrap_or(Node::Sessions(Vec::new())))
    }

    /// Writes a page, and returns what the node above it has of it.
    fn put(&mut self, key: &[u8], number: u64, page: Node<T>) -> Result<(i64, u64)> {
        let last_end = page.last_end().unwrap_or_default();
        self.0.put(page_key(key, number), page)?;
        Ok((last_end, number))
    }

    fn add(&mut self, key: &[u8], made: &mut u64, page: Node<T>) -> Result<(i64, u64)> {
        *made += 1;
        self.put(key, *made, page)
    }
}

fn page_key(key: &[u8], number: u64) -> Vec<u8> {
    [key, format!(" #{number}").as_bytes()].concat()
}
