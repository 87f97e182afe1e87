//! The contract's own `http` interface: one call sends a request and returns the whole response. It uses the same
//! client as `wasi:http`.

use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use ::http::{HeaderName, HeaderValue, Request};
use http_body_util::{BodyExt as _, Full};
use wasmtime_wasi_http::{Error as SendError, WasiBody, WasiHttpHooks as _};

use super::RunnerState;
use crate::http::STOPPING;
use crate::http::request::{RESPONSE_BYTES_MAX, checked_request};
use crate::plugin::bindings::imports::http;

impl http::Host for RunnerState {
    async fn send(&mut self, request: http::Request) -> Result<http::Response, http::Error> {
        let time_max = request.timeout_ms.map(|millis| Duration::from_millis(millis.into()));
        let request = converted(request).map_err(http::Error::Invalid)?;
        self.host.begin_time();
        self.end_turn(false);
        self.pay_cpu_debt().await;
        // Messages that the plugin has sent are written before it waits. On an error they stay queued, and a later call
        // writes them.
        let _ = self.session.flush().await;
        let half = self.host.limiter.memory_bytes_max() / 2;
        let bytes_max = usize::try_from(half).unwrap_or(usize::MAX).min(RESPONSE_BYTES_MAX);
        let cut_off = self.session.shutdown.cut_off.clone();
        let answered = cut_off.run_until_cancelled(self.exchange(request, bytes_max, time_max)).await;
        self.turn.begin(0);
        match answered {
            None => Err(http::Error::Stopping),
            Some(Err(_)) if self.http.requests.stop.is_cancelled() => Err(http::Error::Stopping),
            Some(answered) => answered,
        }
    }
}

impl RunnerState {
    async fn exchange(
        &mut self,
        request: Request<WasiBody>,
        bytes_max: usize,
        time_max: Option<Duration>,
    ) -> Result<http::Response, http::Error> {
        let late = || {
            let millis = time_max.unwrap_or_default().as_millis();
            http::Error::Unavailable(format!("it took longer than {millis} ms"))
        };
        let deadline = async {
            match time_max {
                Some(time_max) => tokio::time::sleep(time_max).await,
                None => std::future::pending().await,
            }
        };
        let mut deadline = pin!(deadline);
        self.http.requests.keys.implied = self.implied_cause(None);
        let sent = self.http.requests.send_request(request, None, Box::new(async { Ok(()) }));
        let (response, moving) = tokio::select! {
            biased;
            sent = Box::into_pin(sent) => sent.map_err(send_error)?,
            () = &mut deadline => {
                self.host.capabilities.metrics.http_request("timeout");
                return Err(late());
            }
        };
        let (head, body) = response.into_parts();
        let reading = async {
            let mut read = pin!(read_body(body, bytes_max));
            tokio::select! {
                biased;
                body = &mut read => body,
                // The connection has ended, and the body has received all of its data.
                _ = Box::into_pin(moving) => read.await,
            }
        };
        let body = tokio::select! {
            biased;
            body = reading => body?,
            () = &mut deadline => return Err(late()),
        };
        let header = |(name, value): (&HeaderName, &HeaderValue)| http::Header {
            name: name.as_str().to_owned(),
            value: String::from_utf8_lossy(value.as_bytes()).into_owned(),
        };
        let headers = head.headers.iter().map(header).collect();
        Ok(http::Response { status: head.status.as_u16(), headers, body })
    }
}

/// Converts a plugin's request. The error says why the request is invalid.
fn converted(request: http::Request) -> Result<Request<WasiBody>, String> {
    let http::Request { method, url, headers, body, timeout_ms: _ } = request;
    let headers = headers.into_iter().map(|header| (header.name, header.value)).collect();
    let request = checked_request(&method, &url, headers, body.unwrap_or_default())?;
    Ok(request.map(|body| Full::new(body).map_err(never).boxed_unsync()))
}

fn never(never: Infallible) -> SendError {
    match never {}
}

async fn read_body(mut body: WasiBody, bytes_max: usize) -> Result<Vec<u8>, http::Error> {
    let mut whole = Vec::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.map_err(send_error)?.into_data() else { continue };
        if whole.len() + data.len() > bytes_max {
            let reason = format!("the response has more than {bytes_max} bytes; wasi:http reads larger ones");
            return Err(http::Error::Invalid(reason));
        }
        whole.extend_from_slice(&data);
    }
    Ok(whole)
}

fn send_error(error: SendError) -> http::Error {
    let text = match &error {
        SendError::InternalError(Some(text)) => text.clone(),
        other => other.to_string(),
    };
    match error {
        SendError::InternalError(Some(text)) if text == STOPPING => http::Error::Stopping,
        SendError::HttpRequestDenied | SendError::DestinationIpProhibited => http::Error::NotGranted(text),
        SendError::HttpRequestMethodInvalid
        | SendError::HttpRequestUriInvalid
        | SendError::HttpRequestHeaderSectionSize(_)
        | SendError::HttpRequestBodySize(_)
        | SendError::HttpResponseHeaderSectionSize(_)
        | SendError::HttpResponseHeaderSize { .. }
        | SendError::HttpResponseBodySize(_) => http::Error::Invalid(text),
        _ => http::Error::Unavailable(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::HEAD_BYTES_MAX;
    use crate::http::request::HEADERS_MAX;

    fn request(url: &str, headers: Vec<http::Header>) -> http::Request {
        http::Request { method: "GET".to_owned(), url: url.to_owned(), headers, body: None, timeout_ms: None }
    }

    fn header(name: &str, value: &str) -> http::Header {
        http::Header { name: name.to_owned(), value: value.to_owned() }
    }

    /// Symptom: a plugin that sent 25,000 headers ended its thread. Cause: a header map panics when it is full. Fix:
    /// the headers are counted before the map is built.
    #[test]
    fn a_request_has_limits_before_anything_is_made_of_it() {
        let many = (0..25_000).map(|number| header(&format!("a{number}"), "")).collect();
        for refused in [
            request("http://host/", many),
            request(&format!("http://host/{}", "x".repeat(HEAD_BYTES_MAX)), Vec::new()),
            http::Request { method: "M".repeat(33), ..request("http://host/", Vec::new()) },
        ] {
            let why = converted(refused).expect_err("it is too large");
            assert!(why.contains("at most"), "{why}");
        }
        // An error shows only the beginning of a guest's text.
        let why = converted(request(&"\u{1}".repeat(60_000), Vec::new())).expect_err("it is not a URL");
        assert!(why.len() < 10_000, "{} bytes", why.len());
        let fits = (0..HEADERS_MAX).map(|number| header(&format!("a{number}"), "v")).collect();
        assert_eq!(converted(request("http://host/", fits)).unwrap().headers().len(), HEADERS_MAX);
    }
}
