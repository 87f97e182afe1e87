//! The settings of IAM access control in Amazon MSK. Its brokers take OAUTHBEARER wherever they take AWS_MSK_IAM, so
//! both ways to write the login lead to tokens.

use std::collections::BTreeMap;

use millstream_bucket::{MskOptions, MskTokens, Settings};

pub(super) const MECHANISM: &str = "AWS_MSK_IAM";
pub(super) const LOGIN_MODULE: &str = "IAMLoginModule";
pub(super) const HANDLER_KEYS: [&str; 2] =
    ["sasl.client.callback.handler.class", "sasl.login.callback.handler.class"];

/// The options of the login module that take effect.
const OPTIONS: [&str; 4] = ["awsProfileName", "awsRoleArn", "awsRoleSessionName", "awsStsRegion"];
/// These only tune a Java client.
const IGNORED: [&str; 3] = ["awsDebugCreds", "awsMaxBackOffTimeMs", "awsMaxRetries"];

/// Returns true for a class of the library aws-msk-iam-auth.
pub(super) fn is_handler(class: &str) -> bool {
    let name = class.trim().rsplit('.').next();
    matches!(name, Some("IAMClientCallbackHandler" | "IAMOAuthBearerLoginCallbackHandler"))
}

pub(super) fn tokens(bootstrap: &str, options: &BTreeMap<String, String>) -> Result<MskTokens, String> {
    let is_known = |name: &str| OPTIONS.contains(&name) || IGNORED.contains(&name);
    if let Some(unknown) = options.keys().find(|name| !is_known(name)) {
        let known = OPTIONS.join(", ");
        return Err(format!(
            "sasl.jaas.config: this client can't honour the option {unknown}: it has {known}"
        ));
    }
    let [profile, role, session, sts_region] = OPTIONS.map(|name| options.get(name).map(String::as_str));
    let options = MskOptions { profile, role, session, sts_region };
    MskTokens::new(Settings::from_environment(), bootstrap, &options).map_err(|error| error.to_string())
}
