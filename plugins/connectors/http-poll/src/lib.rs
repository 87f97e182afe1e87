//! Requests a URL at intervals, follows its links to further pages, and produces the elements of a JSON array in each
//! response, or its lines. To get only new data, it sends the server's ETag and Last-Modified back, or a cursor from the
//! last element.

mod config;
mod link;
mod position;
mod split;

use std::collections::BTreeSet;
use std::time::Duration;

use http_endpoint::{Answer, Backoff, text_of, url};
use millstream_sdk::description::{Description, Ends};
use millstream_sdk::prelude::*;
use millstream_sdk::run::http;

use config::{Config, Cursor, Pages};
use position::Position;
use split::{Item, Split, split};

/// Number of invalid responses in a row that stops the source. A server may fail for a while without an error status.
const BAD_ANSWERS_MAX: u32 = 5;
const FOREIGN_POSITION: &str = "the saved position was not written by this plugin: pause the source, and \
    delete the position with `millstream pipeline reset`";

#[millstream_sdk::describe]
fn description(config: Config) -> Result<Description> {
    // With a cursor, each further request can bring more.
    Ok(Description {
        catches_up: config.cursor.is_none(),
        ends: Ends::Never("it polls its URL again and again; use curl and builtin:stdin".to_owned()),
        ..Description::default()
    })
}

#[source]
fn http_poll(source: &mut Source, config: &Config) -> Result<()> {
    let mut position: Position = match source.load_position()? {
        Some(position) => serde_json::from_slice(&position).map_err(|_| Error::stop(FOREIGN_POSITION))?,
        None => Position::default(),
    };
    position.adopt(&config.url);
    if config.pages == Pages::First {
        position.forget_pages();
    }
    let mut poller = Poller {
        config,
        interval: Duration::from_millis(config.interval_ms),
        saved: position.clone(),
        position,
        failures: Backoff::default(),
        empty_pages: Backoff::default(),
        bad_answers: 0,
        warnings: BTreeSet::new(),
    };
    loop {
        let wait = poller.poll(source)?;
        source.sleep(wait)?;
    }
}

struct Poller<'a> {
    config: &'a Config,
    interval: Duration,
    position: Position,
    saved: Position,
    failures: Backoff,
    /// Some feeds link to a next page for ever, also while they have no news.
    empty_pages: Backoff,
    bad_answers: u32,
    /// The warnings that are in the log already.
    warnings: BTreeSet<String>,
}

impl Poller<'_> {
    /// Requests one page, and produces its records. Returns the time until the next request.
    fn poll(&mut self, source: &mut Source) -> Result<Duration> {
        let url = self.url();
        let mut answer = match self.config.endpoint().send(&url, |url| self.request(url)) {
            Ok(answer) => answer,
            Err(Error::Retry(reason)) => return Ok(self.retry(&reason, None)),
            Err(Error::Stop(reason)) if self.position.link().is_some() => {
                return Err(Error::stop(format!("at the link to the next page: {reason}")));
            }
            Err(error) => return Err(error),
        };
        match answer.response.status() {
            200..300 | 304 => self.failures = Backoff::default(),
            _ if answer.response.is_retriable() => {
                return Ok(self.retry(&answer.failure(), answer.response.retry_after()));
            }
            // The list has become shorter, or a saved link has expired.
            status @ (404 | 410) if self.position.link().is_some() => {
                log::warn(format!(
                    "the server answers {status} for a linked page: the next request is for `url`"
                ));
                self.position.rewind();
                return Ok(self.interval);
            }
            _ => return Err(Error::stop(answer.failure())),
        }
        // `send` leaves this out if `headers` has Accept-Encoding, or if the encoding is unknown.
        answer.response = match answer.response.decompressed(self.config.max_bytes) {
            Ok(response) => response,
            Err(Error::Retry(reason)) => return Ok(self.retry(&reason, None)),
            Err(error) => return Err(error),
        };
        self.produce(source, &url, &answer)
    }

    fn url(&self) -> String {
        match (self.position.link(), &self.config.cursor, &self.position.cursor) {
            (Some(link), ..) => link.to_owned(),
            (None, Some(cursor), Some(value)) => {
                url::with_parameter(&self.config.url, &cursor.parameter, Some(value.as_bytes()))
            }
            _ => self.config.url.clone(),
        }
    }

    fn request(&self, url: String) -> http::Request {
        let timeout = Duration::from_millis(self.config.timeout_ms);
        let request = http::Request::get(url).timeout(timeout).body_bytes_max(self.config.max_bytes);
        // A cursor changes the URL, so the validators of the last response don't apply.
        if self.config.cursor.is_none() { self.position.conditional(request) } else { request }
    }

    fn retry(&mut self, reason: &str, retry_after: Option<Duration>) -> Duration {
        log::warn(reason);
        self.failures.wait(retry_after).max(self.interval)
    }

    /// Sends the records of a page, and saves the position after that page in the same commit.
    fn produce(&mut self, source: &mut Source, url: &str, answer: &Answer) -> Result<Duration> {
        let cursor = &self.config.cursor;
        let response = &answer.response;
        // A whole response stays as it is, because it may name its own charset, as XML does. Lines need not be text.
        let text = (self.config.split != Split::None).then(|| text_of(response).ok()).flatten();
        let mut records = match split(text.as_deref().map_or(response.body(), str::as_bytes), self.config) {
            Ok(records) => records,
            Err(reason) => return self.count_bad_answer(&reason),
        };
        self.bad_answers = 0;
        match cursor {
            Some(cursor) => self.move_cursor(cursor, response.body(), &mut records)?,
            None if response.body().is_empty() => {}
            None => self.position.note_validators(response),
        }
        let wait = self.turn_page(url, answer, records.is_empty());
        metrics::counter("records", records.len() as u64)?;
        // A page without records can be requested again, so only the end of a round is worth a commit.
        let must_save = !records.is_empty() || (!wait.is_zero() && self.position != self.saved);
        for record in records {
            let message = Outgoing::new(record.value);
            source.send(match record.key {
                Some(key) => message.key(key),
                None => message,
            })?;
        }
        if must_save {
            source.save_position(serde_json::to_vec(&self.position)?)?;
            self.saved.clone_from(&self.position);
        }
        if cursor.is_none() && wait == self.interval {
            source.caught_up()?;
        }
        Ok(wait)
    }

    fn count_bad_answer(&mut self, reason: &str) -> Result<Duration> {
        self.bad_answers += 1;
        if self.bad_answers == BAD_ANSWERS_MAX {
            return Err(Error::stop(format!("{reason}, {BAD_ANSWERS_MAX} times in a row")));
        }
        log::warn(reason);
        Ok(self.interval)
    }

    /// Takes the cursor from the last element that has one, and removes the elements that were produced already.
    fn move_cursor(&mut self, cursor: &Cursor, body: &[u8], records: &mut Vec<Item<'_>>) -> Result<()> {
        let Cursor { parameter, pointer } = cursor;
        let mut values = records.iter().filter_map(|record| record.cursor.as_ref());
        match values.next_back() {
            Some(last) => {
                let is_unmoved = self.position.cursor.replace(last.clone()).as_ref() == Some(last);
                if is_unmoved && values.any(|value| value != last) {
                    self.warn_once(format!(
                        "the cursor does not move: check that the server knows the parameter {parameter:?}, and \
                         that it sends the oldest element first"
                    ));
                }
            }
            None if records.is_empty() => {}
            None => {
                let reason =
                    format!("no element of the answer has a cursor at {pointer:?}: check `cursor.pointer`");
                // A pointer that has worked before is right, and a whole answer may be that of an idle server.
                if self.position.cursor.is_none() && self.config.split != Split::None {
                    return Err(Error::stop(reason));
                }
                self.warn_once(reason);
            }
        }
        self.position.remove_repeated(body, records);
        Ok(())
    }

    /// Moves from the page at `url` to the next one. Returns the time until that is requested.
    fn turn_page(&mut self, url: &str, answer: &Answer, is_empty: bool) -> Duration {
        let is_unchanged = answer.response.status() == 304;
        let target = link::next(&answer.response).filter(|_| self.config.pages == Pages::All);
        let mut next = target.map(|target| self.config.endpoint().link(answer, target));
        if is_unchanged && next.is_none() {
            next = self.position.known_next();
        }
        let is_next = |url: &str| next == Some(url::resolve(url, ""));
        if is_next(url) && is_empty && !is_unchanged {
            // A feed has no news. They will appear at this URL.
            return self.interval;
        }
        let has_passed = next.as_ref().is_some_and(|next| self.position.has_passed(next));
        if has_passed || is_next(url) || is_next(&self.config.url) {
            self.warn_once(
                "a link to the next page leads back to an earlier page, and is ignored".to_owned(),
            );
            next = None;
        }
        self.position.turn_to(next);
        if self.position.link().is_none() {
            if self.config.cursor.is_some() {
                self.position.forget_pages();
            }
            self.empty_pages = Backoff::default();
            return self.interval;
        }
        if is_empty && !is_unchanged {
            return self.empty_pages.wait(None).min(self.interval);
        }
        self.empty_pages = Backoff::default();
        Duration::ZERO
    }

    fn warn_once(&mut self, warning: String) {
        if !self.warnings.contains(&warning) {
            log::warn(&warning);
            self.warnings.insert(warning);
        }
    }
}

#[cfg(test)]
mod tests;
