//! Where S3's credentials come from: the properties, a file, or the default chain of the AWS SDK for Java.
//!
//! Resolving reads variables and files, and only chooses among the services. The client asks the chosen one, and renews
//! what it gets.

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key};
use std::fmt;
use std::path::{Path, PathBuf};

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct AccessKey {
    pub(crate) id: String,
    pub(crate) secret: String,
    pub(crate) token: Option<String>,
}

impl fmt::Debug for AccessKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

impl AccessKey {
    /// From the values of the id, the secret and the token, if the first two are set and can be sent in a header.
    pub(crate) fn new([id, secret, token]: [Option<String>; 3]) -> Option<AccessKey> {
        let is_valid = |value: &String| !value.is_empty() && !value.contains(char::is_control);
        Some(AccessKey {
            id: id.filter(is_valid)?,
            secret: secret.filter(is_valid)?,
            token: token.filter(is_valid),
        })
    }
}

/// The properties of an access key, below `storage.`.
pub(crate) const KEY_PROPERTIES: [&str; 3] = [
    "aws.access.key.id",
    "aws.secret.access.key",
    "aws.session.token",
];

const NO_TOKEN_FILE: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI needs a token in the file that \
    AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE names; AWS_CONTAINER_AUTHORIZATION_TOKEN is not supported";

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum CredentialSource {
    Static(AccessKey),
    /// A properties file, which may change.
    File(PathBuf),
    /// The first of these that is configured.
    Providers(&'static [Provider]),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Provider {
    Environment,
    WebIdentity,
    Profile,
    Container,
    Instance,
    Anonymous,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Credentials {
    Key(AccessKey),
    /// The client's settings for a service that issues credentials, or for none. None of them is a secret.
    Service(Vec<(Key, String)>),
}

impl CredentialSource {
    pub(crate) const DEFAULT: CredentialSource = CredentialSource::Providers(&[
        Provider::Environment,
        Provider::WebIdentity,
        Provider::Profile,
        Provider::Container,
        Provider::Instance,
    ]);

    /// The equivalent of one of the SDK's provider classes.
    pub(crate) fn of_class(class: &str) -> Option<CredentialSource> {
        let providers: &[Provider] =
            match class.strip_prefix("software.amazon.awssdk.auth.credentials.")? {
                "DefaultCredentialsProvider" => return Some(CredentialSource::DEFAULT),
                "EnvironmentVariableCredentialsProvider" => &[Provider::Environment],
                "WebIdentityTokenFileCredentialsProvider" => &[Provider::WebIdentity],
                "ProfileCredentialsProvider" => &[Provider::Profile],
                "ContainerCredentialsProvider" => &[Provider::Container],
                "InstanceProfileCredentialsProvider" => &[Provider::Instance],
                "AnonymousCredentialsProvider" => &[Provider::Anonymous],
                _ => return None,
            };
        Some(CredentialSource::Providers(providers))
    }

    pub(super) fn resolve(&self) -> Result<Credentials, String> {
        match self {
            CredentialSource::Static(key) => Ok(Credentials::Key(key.clone())),
            CredentialSource::File(path) => {
                let text = std::fs::read_to_string(path)
                    .map_err(|error| format!("cannot read {}: {error}", path.display()))?;
                let key = key_in_properties(&text).map(Credentials::Key);
                key.ok_or_else(|| {
                    format!(
                        "{} lacks {} or {}",
                        path.display(),
                        KEY_PROPERTIES[0],
                        KEY_PROPERTIES[1]
                    )
                })
            }
            CredentialSource::Providers(providers) => first_configured(providers, &|name| {
                std::env::var(name).ok().filter(|value| !value.is_empty())
            }),
        }
    }
}

/// Looks up an environment variable.
pub(super) type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

pub(super) fn first_configured(
    providers: &[Provider],
    variable: Variables<'_>,
) -> Result<Credentials, String> {
    let found = providers
        .iter()
        .find_map(|provider| provider.resolve(variable));
    found.unwrap_or_else(|| {
        Err(format!(
            "there are no credentials in the properties or from {providers:?}"
        ))
    })
}

impl Provider {
    /// `None` if it is not configured. An error ends the search, because the next provider would be another identity.
    fn resolve(self, variable: Variables<'_>) -> Option<Result<Credentials, String>> {
        let setting = |key: Key, name: &str| Some((key, variable(name)?));
        let settings = match self {
            Provider::Environment => {
                let values = [
                    "AWS_ACCESS_KEY_ID",
                    "AWS_SECRET_ACCESS_KEY",
                    "AWS_SESSION_TOKEN",
                ]
                .map(variable);
                return AccessKey::new(values).map(Credentials::Key).map(Ok);
            }
            Provider::Profile => {
                let in_home = || Some(Path::new(&variable("HOME")?).join(".aws/credentials"));
                let path = variable("AWS_SHARED_CREDENTIALS_FILE")
                    .map(PathBuf::from)
                    .or_else(in_home)?;
                let profile = variable("AWS_PROFILE").unwrap_or_else(|| "default".into());
                return key_in_profile(&std::fs::read_to_string(path).ok()?, &profile)
                    .map(Credentials::Key)
                    .map(Ok);
            }
            Provider::WebIdentity => {
                let mut settings = vec![
                    setting(Key::WebIdentityTokenFile, "AWS_WEB_IDENTITY_TOKEN_FILE")?,
                    setting(Key::RoleArn, "AWS_ROLE_ARN")?,
                ];
                settings.extend(setting(Key::RoleSessionName, "AWS_ROLE_SESSION_NAME"));
                settings.extend(setting(Key::StsEndpoint, "AWS_ENDPOINT_URL_STS"));
                settings
            }
            Provider::Container => match setting(
                Key::ContainerCredentialsRelativeUri,
                "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
            ) {
                Some(uri) => vec![uri],
                None => {
                    let uri = setting(
                        Key::ContainerCredentialsFullUri,
                        "AWS_CONTAINER_CREDENTIALS_FULL_URI",
                    )?;
                    // Without a token file, the client ignores the URI and takes the instance's role.
                    let Some(token_file) = setting(
                        Key::ContainerAuthorizationTokenFile,
                        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
                    ) else {
                        return Some(Err(NO_TOKEN_FILE.into()));
                    };
                    vec![uri, token_file]
                }
            },
            Provider::Instance => {
                if variable("AWS_EC2_METADATA_DISABLED")
                    .is_some_and(|value| value.eq_ignore_ascii_case("true"))
                {
                    return None;
                }
                // The client asks the instance metadata service if it is given nothing else.
                Vec::from_iter(setting(
                    Key::MetadataEndpoint,
                    "AWS_EC2_METADATA_SERVICE_ENDPOINT",
                ))
            }
            Provider::Anonymous => vec![(Key::SkipSignature, "true".into())],
        };
        Some(Ok(Credentials::Service(settings)))
    }
}

impl Credentials {
    pub(super) fn apply(&self, builder: AmazonS3Builder) -> AmazonS3Builder {
        match self {
            Credentials::Key(key) => {
                let builder = builder
                    .with_access_key_id(&key.id)
                    .with_secret_access_key(&key.secret);
                key.token.iter().fold(builder, AmazonS3Builder::with_token)
            }
            Credentials::Service(settings) => {
                settings.iter().fold(builder, |builder, (key, value)| {
                    builder.with_config(*key, value)
                })
            }
        }
    }

    /// Removes the key from a message that may quote the store.
    pub(super) fn redact(&self, message: String) -> String {
        let Credentials::Key(key) = self else {
            return message;
        };
        let secrets = key.token.iter().chain([&key.secret, &key.id]);
        secrets.fold(message, |message, secret| {
            message.replace(secret, "[hidden]")
        })
    }
}

fn assignment(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.split_once(['=', ':'])?;
    Some((name.trim(), value.trim()))
}

/// The names may have their full prefix. Java's `Properties.store` escapes the `=` of base64 with a backslash.
fn key_in_properties(text: &str) -> Option<AccessKey> {
    let value = |wanted: &str| {
        let found = text
            .lines()
            .filter_map(assignment)
            .rfind(|&(name, _)| name == wanted);
        found.map(|(_, value)| value.replace('\\', ""))
    };
    AccessKey::new(
        KEY_PROPERTIES
            .map(|name| value(&format!("rsm.config.storage.{name}")).or_else(|| value(name))),
    )
}

fn key_in_profile(text: &str, profile: &str) -> Option<AccessKey> {
    let header = format!("[{profile}]");
    let value = |wanted: &str| {
        let lines = text
            .lines()
            .map(str::trim)
            .skip_while(|&line| line != header)
            .skip(1);
        let mut section = lines
            .take_while(|line| !line.starts_with('['))
            .filter_map(assignment);
        section
            .find(|&(name, _)| name == wanted)
            .map(|(_, value)| value.to_owned())
    };
    AccessKey::new(
        [
            "aws_access_key_id",
            "aws_secret_access_key",
            "aws_session_token",
        ]
        .map(value),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(id: &str, secret: &str, token: Option<&str>) -> Option<AccessKey> {
        Some(AccessKey {
            id: id.into(),
            secret: secret.into(),
            token: token.map(Into::into),
        })
    }

    #[test]
    fn credentials_file_has_short_or_full_names() {
        let text = "#aws.session.token=old\nrsm.config.storage.aws.access.key.id = a\naws.secret.access.key=b\\=\n";
        assert_eq!(key_in_properties(text), key("a", "b=", None));
        assert_eq!(key_in_properties("aws.access.key.id=a"), None);
    }

    #[test]
    fn profile_ends_at_the_next_section() {
        let text = "[default]\naws_access_key_id=a\naws_secret_access_key=b\n\
                    [other]\naws_access_key_id = c\naws_secret_access_key = d\naws_session_token = e==\n";
        assert_eq!(key_in_profile(text, "default"), key("a", "b", None));
        assert_eq!(key_in_profile(text, "other"), key("c", "d", Some("e==")));
        assert_eq!(key_in_profile(text, "third"), None);
    }

    #[test]
    fn container_without_a_token_file_does_not_get_the_instance_role() {
        let select = |variables: &[(&str, &str)]| {
            first_configured(&[Provider::Container, Provider::Instance], &|wanted| {
                let found = variables.iter().find(|(name, _)| *name == wanted);
                found.map(|&(_, value)| value.to_owned())
            })
        };
        let uri = ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "uri");
        let token = ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "token");
        let token_file = ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "file");
        assert_eq!(select(&[uri, token]).unwrap_err(), NO_TOKEN_FILE);
        assert_eq!(select(&[uri]).unwrap_err(), NO_TOKEN_FILE);
        let settings = vec![
            (Key::ContainerCredentialsFullUri, "uri".to_owned()),
            (Key::ContainerAuthorizationTokenFile, "file".to_owned()),
        ];
        assert_eq!(
            select(&[uri, token_file]),
            Ok(Credentials::Service(settings))
        );
        assert_eq!(select(&[]), Ok(Credentials::Service(Vec::new())));
    }

    #[test]
    fn messages_lose_every_part_of_the_key() {
        let credentials = Credentials::Key(key("ID", "SECRET", Some("TOKEN")).unwrap());
        assert_eq!(
            credentials.redact("ID, SECRET, TOKEN".into()),
            "[hidden], [hidden], [hidden]"
        );
    }
}
