//! Creates the clients of librdkafka, and keeps their OAuth tokens valid.
//!
//! The refresh callback of the crate `rdkafka` is not enough. It runs only while a client is polled, which never happens
//! to admin clients and to consumers for queries, and it can't send extensions. So a client gets its first token when it
//! is created, and later ones from a thread that ends after the client.

use std::ffi::{CStr, CString, NulError, c_char};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

use rdkafka::admin::AdminClient;
use rdkafka::bindings::rd_kafka_oauthbearer_set_token;
use rdkafka::client::NativeClient;
use rdkafka::config::FromClientConfigAndContext;
use rdkafka::consumer::{BaseConsumer, Consumer as _, ConsumerContext};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::producer::{BaseProducer, Producer as _, ProducerContext};
use rdkafka::types::RDKafkaRespErr;
use rdkafka::{ClientConfig, ClientContext};
use zeroize::Zeroizing;

use super::oauth::OAuth;
use crate::terminal::output::remark;

/// How often the thread looks for a new token. Only a token that is due causes a request.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The year 2200. librdkafka uses the end of a token only to schedule its callback; the broker limits the session.
const NEVER_MS: i64 = 7_258_118_400_000;

/// A consumer, a producer or an admin client.
pub(crate) trait KafkaClient: Send + Sync + 'static {
    fn handle(&self) -> &NativeClient;
}

impl<C: ConsumerContext + 'static> KafkaClient for BaseConsumer<C> {
    fn handle(&self) -> &NativeClient {
        self.client().native_client()
    }
}

impl<C: ProducerContext + 'static> KafkaClient for BaseProducer<C> {
    fn handle(&self) -> &NativeClient {
        self.client().native_client()
    }
}

impl<C: ClientContext + 'static> KafkaClient for AdminClient<C> {
    fn handle(&self) -> &NativeClient {
        self.inner().native_client()
    }
}

/// Returns a client that has its first token, if it needs one.
pub(super) fn create<T: FromClientConfigAndContext<C> + KafkaClient, C: ClientContext>(
    config: &ClientConfig,
    context: C,
    oauth: Option<&OAuth>,
) -> KafkaResult<Arc<T>> {
    let client = Arc::new(T::from_config_and_context(config, context)?);
    if let Some(oauth) = oauth {
        let weak: Weak<T> = Arc::downgrade(&client);
        let refresher = Refresher { client: weak, oauth: oauth.clone(), token: Zeroizing::default() };
        refresher.start().map_err(KafkaError::ClientCreation)?;
    }
    Ok(client)
}

struct Refresher {
    client: Weak<dyn KafkaClient>,
    oauth: OAuth,
    /// The token that the client has.
    token: Zeroizing<String>,
}

impl Refresher {
    fn start(mut self) -> Result<(), String> {
        self.refresh()?;
        let started = thread::Builder::new().name("oauth".to_owned()).spawn(move || self.run());
        started.map(drop).map_err(|error| format!("there is no thread to refresh its token: {error}"))
    }

    fn run(mut self) {
        let mut has_failed = false;
        while self.client.strong_count() > 0 {
            let refreshed = self.refresh();
            if !has_failed && let Err(reason) = &refreshed {
                remark(format_args!("{reason}; retrying"));
            }
            has_failed = refreshed.is_err();
            thread::sleep(CHECK_INTERVAL);
        }
    }

    fn refresh(&mut self) -> Result<(), String> {
        // The client is not held during the request, so its command can close it at any time.
        let token = self.oauth.token().map_err(|error| error.to_string())?;
        if token != self.token
            && let Some(client) = self.client.upgrade()
        {
            set_token(client.handle(), &token, &self.oauth.extensions)?;
            self.token = token;
        }
        Ok(())
    }
}

#[expect(unsafe_code, reason = "the crate rdkafka has no function that sets a token")]
fn set_token(client: &NativeClient, token: &str, extensions: &[(String, String)]) -> Result<(), String> {
    let token = Zeroizing::new([token, "\0"].concat());
    let texts = extensions.iter().flat_map(|(name, value)| [name.as_str(), value.as_str()]);
    let texts: Result<Vec<CString>, NulError> = texts.map(CString::new).collect();
    let texts = texts.map_err(|error| error.to_string())?;
    let mut pointers: Vec<*const c_char> = texts.iter().map(|text| text.as_ptr()).collect();
    let mut reason = [0_u8; 512];
    // SAFETY: the client is borrowed, so it exists, and any thread may call this function. All texts end with a zero, and
    // librdkafka copies them before it returns. Both lengths are those of their arrays.
    let code = unsafe {
        rd_kafka_oauthbearer_set_token(
            client.ptr(),
            token.as_ptr().cast(),
            NEVER_MS,
            // The principal is only for librdkafka's log. The broker reads it from the token.
            c"unknown".as_ptr(),
            pointers.as_mut_ptr(),
            pointers.len(),
            reason.as_mut_ptr().cast(),
            reason.len(),
        )
    };
    if code == RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR {
        return Ok(());
    }
    Err(CStr::from_bytes_until_nul(&reason).unwrap_or_default().to_string_lossy().into_owned())
}
