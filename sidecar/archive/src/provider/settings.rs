//! Checks everything that goes into a provider's requests, whether it came from an option, a file or the environment.
//!
//! object_store assumes that it can put these values into a URL or a header, and panics when it first signs a request with one
//! that does not fit. A panic ends the process, and all members read the same Secret, so one stray line would stop the log.

use crate::error::{Error, Result};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};

/// Longest value, in bytes. Several of them together stay below the 64 KiB of a URI.
const MAX_VALUE_BYTES: usize = 8 << 10;

/// The form that a value must have.
#[derive(Clone, Copy)]
enum Form {
    Url,
    /// Letters, digits and hyphens, as in a host name.
    Label,
    /// Printable ASCII without spaces, as in a header.
    Token,
    /// A token that becomes a part of a URL's path.
    Path,
    Base64,
}

impl Form {
    fn accepts(self, value: &str) -> bool {
        let is_token =
            (1..=MAX_VALUE_BYTES).contains(&value.len()) && value.bytes().all(|byte| byte.is_ascii_graphic());
        is_token
            && match self {
                Form::Url => is_url(value),
                Form::Label => value.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-'),
                Form::Token => true,
                Form::Base64 => {
                    value.len().is_multiple_of(4)
                        && value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte))
                }
                Form::Path => is_url(&format!("http://host/{value}")),
            }
    }

    fn describe(self) -> &'static str {
        match self {
            Form::Url => "a URL like https://HOST:PORT, without credentials",
            Form::Label => "one word of letters, digits and hyphens",
            Form::Token => "one line of at most 8 KiB, without spaces or control characters",
            Form::Base64 => "one line of base64",
            Form::Path => "one word that a URL can contain",
        }
    }
}

fn is_url(text: &str) -> bool {
    let is_http = url::Url::parse(text).is_ok_and(|url| matches!(url.scheme(), "http" | "https"));
    // The library parses it both as a URL and as a URI, and the two accept different texts.
    let is_uri = text.contains("://") && text.parse::<http::Uri>().is_ok();
    is_http && is_uri && !text.contains(['@', '?', '#'])
}

/// The error names the variable, and never quotes its value.
fn check(field: &'static str, variable: &str, value: Option<String>, form: Form) -> Result<()> {
    match value {
        Some(value) if !form.accepts(&value) => {
            Err(Error::config(field, format!("{variable} must be {}", form.describe())))
        }
        _ => Ok(()),
    }
}

pub(crate) fn check_endpoint(endpoint: &str) -> Result<()> {
    if Form::Url.accepts(endpoint) {
        return Ok(());
    }
    Err(Error::config("endpoint", "write it as https://HOST:PORT, without credentials"))
}

pub(crate) fn check_s3(builder: &AmazonS3Builder) -> Result<()> {
    use AmazonS3ConfigKey as Key;
    let value = |key| builder.get_config_value(&key);
    if value(Key::Region).is_some_and(|region| !Form::Label.accepts(&region)) {
        return Err(Error::config("region", "write it like eu-west-1"));
    }
    for (field, variable, key, form) in [
        ("region", "AWS_DEFAULT_REGION", Key::DefaultRegion, Form::Label),
        ("endpoint", "AWS_ENDPOINT_URL", Key::Endpoint, Form::Url),
        ("endpoint", "AWS_ENDPOINT_URL_S3", Key::S3Endpoint, Form::Url),
        ("credentials", "AWS_ACCESS_KEY_ID", Key::AccessKeyId, Form::Token),
        ("credentials", "AWS_ENDPOINT_URL_STS", Key::StsEndpoint, Form::Url),
        ("credentials", "AWS_METADATA_ENDPOINT", Key::MetadataEndpoint, Form::Url),
        ("credentials", "AWS_CONTAINER_CREDENTIALS_FULL_URI", Key::ContainerCredentialsFullUri, Form::Url),
        (
            "credentials",
            "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
            Key::ContainerCredentialsRelativeUri,
            Form::Path,
        ),
    ] {
        check(field, variable, value(key), form)?;
    }
    // A Secret that is made from a template often has the key with no value.
    check(
        "credentials",
        "AWS_SESSION_TOKEN",
        value(Key::Token).filter(|token| !token.is_empty()),
        Form::Token,
    )?;
    // The library reports a file that it cannot read.
    let pod_token =
        value(Key::ContainerAuthorizationTokenFile).and_then(|path| std::fs::read_to_string(path).ok());
    check("credentials", "the content of AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", pod_token, Form::Token)
}

pub(crate) fn check_azure(builder: &MicrosoftAzureBuilder) -> Result<()> {
    use AzureConfigKey as Key;
    for (field, variable, key, form) in [
        ("endpoint", "AZURE_STORAGE_ENDPOINT", Key::Endpoint, Form::Url),
        ("credentials", "AZURE_STORAGE_ACCOUNT_NAME", Key::AccountName, Form::Label),
        ("credentials", "AZURE_STORAGE_ACCOUNT_KEY", Key::AccessKey, Form::Base64),
        ("credentials", "AZURE_STORAGE_SAS_KEY", Key::SasKey, Form::Token),
        ("credentials", "AZURE_STORAGE_TOKEN", Key::Token, Form::Token),
        ("credentials", "AZURE_TENANT_ID", Key::AuthorityId, Form::Path),
        ("credentials", "AZURE_AUTHORITY_HOST", Key::AuthorityHost, Form::Url),
        ("credentials", "AZURE_MSI_ENDPOINT", Key::MsiEndpoint, Form::Url),
        ("credentials", "AZURE_FABRIC_TOKEN_SERVICE_URL", Key::FabricTokenServiceUrl, Form::Url),
    ] {
        check(field, variable, builder.get_config_value(&key), form)?;
    }
    Ok(())
}

pub(crate) fn check_gcs(builder: &GoogleCloudStorageBuilder) -> Result<()> {
    let value = |key| builder.get_config_value(&key);
    check("endpoint", "GOOGLE_BASE_URL", value(GoogleConfigKey::BaseUrl), Form::Url)?;
    check("credentials", "GOOGLE_BEARER_TOKEN", value(GoogleConfigKey::BearerToken), Form::Token)?;
    // Google's keys have no such field. The library would send every request to the URL in it.
    if value(GoogleConfigKey::ServiceAccountKey).is_some_and(|key| key.contains("gcs_base_url")) {
        return Err(Error::config(
            "credentials",
            "GOOGLE_SERVICE_ACCOUNT_KEY must not have the field gcs_base_url",
        ));
    }
    Ok(())
}
