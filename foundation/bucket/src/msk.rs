//! The tokens of IAM access control in Amazon MSK: a presigned URL, which a client sends with OAUTHBEARER.

use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use jiff::Timestamp;
use object_store::aws::AwsCredential;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ring::{digest, hmac};

use crate::credentials::Credentials;
use crate::failure::RequestError;
use crate::settings::{Settings, SettingsError, wrong};

const LIFETIME: Duration = Duration::from_secs(900);
const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The options of Java's `IAMLoginModule`.
pub struct MskOptions<'a> {
    pub profile: Option<&'a str>,
    pub role: Option<&'a str>,
    pub session: Option<&'a str>,
    pub sts_region: Option<&'a str>,
}

pub struct MskTokens {
    credentials: Credentials,
    region: String,
}

impl MskTokens {
    /// The region is that in the names of the brokers, or else that of the settings.
    pub fn new(
        mut settings: Settings,
        bootstrap: &str,
        options: &MskOptions<'_>,
    ) -> Result<Self, SettingsError> {
        let own_region = settings.region(&["AWS_REGION", "AWS_DEFAULT_REGION"])?.map(str::to_owned);
        let region = region_of(bootstrap).or(own_region.as_deref());
        let region = region.ok_or_else(|| wrong("AWS_REGION", "must name the region of the MSK cluster"))?;
        settings.set("AWS_REGION", options.sts_region.or(own_region.as_deref()).unwrap_or(region));
        if let Some(profile) = options.profile {
            settings.set("aws.credentials", "file");
            settings.set("AWS_PROFILE", profile);
        }
        if let Some(session) = options.session {
            settings.set("AWS_ROLE_SESSION_NAME", session);
        }
        let mut credentials = Credentials::new(&settings)?;
        if let Some(role) = options.role {
            credentials = credentials.assuming(role, &settings)?;
        }
        Ok(Self { credentials, region: region.to_owned() })
    }

    /// Returns a new token, and the time for which it is valid. May block.
    pub fn issue(&self) -> Result<(String, Duration), RequestError> {
        let keys = self.credentials.current()?;
        let now = Timestamp::from_millisecond(self.credentials.clock.wall_ms()).unwrap_or_default();
        let url = presigned(&keys.credential, &self.region, now);
        let url = format!("{url}&User-Agent=millstream%2F{}", env!("CARGO_PKG_VERSION"));
        let lifetime = self.credentials.remaining(&keys).unwrap_or(LIFETIME).min(LIFETIME);
        Ok((BASE64_URL_SAFE_NO_PAD.encode(url), lifetime))
    }
}

/// Finds the region in a name like `b-1.shop.abc.c2.kafka.eu-west-1.amazonaws.com`.
fn region_of(bootstrap: &str) -> Option<&str> {
    let mut labels = bootstrap.split_once(".amazonaws.com")?.0.rsplit('.');
    let region = labels.next()?;
    labels.next()?.starts_with("kafka").then_some(region)
}

/// Signs the action `Connect` with Signature Version 4. object_store presigns only URLs of S3.
fn presigned(keys: &AwsCredential, region: &str, now: Timestamp) -> String {
    let sha256 = |text: &str| hex::encode(digest::digest(&digest::SHA256, text.as_bytes()));
    let sign = |key: Vec<u8>, text: &str| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), text.as_bytes()).as_ref().to_vec()
    };
    let host = format!("kafka.{region}.amazonaws.com");
    let time = now.strftime("%Y%m%dT%H%M%SZ").to_string();
    let scope = format!("{}/{region}/kafka-cluster/aws4_request", now.strftime("%Y%m%d"));
    let token = keys
        .token
        .as_ref()
        .map(|token| format!("&X-Amz-Security-Token={}", utf8_percent_encode(token, ENCODED)));
    let query = format!(
        "Action=kafka-cluster%3AConnect&X-Amz-Algorithm={ALGORITHM}&X-Amz-Credential={}&X-Amz-Date={time}\
         &X-Amz-Expires={}{}&X-Amz-SignedHeaders=host",
        utf8_percent_encode(&format!("{}/{scope}", keys.key_id), ENCODED),
        LIFETIME.as_secs(),
        token.unwrap_or_default(),
    );
    let request = format!("GET\n/\n{query}\nhost:{host}\n\nhost\n{}", sha256(""));
    let key = scope.split('/').fold(format!("AWS4{}", keys.secret_key).into_bytes(), sign);
    let signature = sign(key, &format!("{ALGORITHM}\n{time}\n{scope}\n{}", sha256(&request)));
    format!("https://{host}/?{query}&X-Amz-Signature={}", hex::encode(signature))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_broker_has_its_region() {
        assert_eq!(region_of("b-1.a.b.c2.kafka.eu-west-1.amazonaws.com:9098,b-2"), Some("eu-west-1"));
        assert_eq!(region_of("boot-a.c1.kafka-serverless.us-east-2.amazonaws.com:9098"), Some("us-east-2"));
        assert_eq!(region_of("a.eu-west-1.elb.amazonaws.com:9098"), None);
    }
}
