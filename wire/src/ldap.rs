//! The method `ldap` of `pg_hba.conf`: a directory server checks the password (documentation, "LDAP Authentication").

mod client;
mod filter;
mod options;

use client::Client;
use ldap3_proto::proto::LdapSearchScope;
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_session::Instance;
use std::io;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The fraction of `authentication_timeout` that the LDAP servers may use. The rest is left for responding to the
/// client.
const LDAP_TIMEOUT_FRACTION: f64 = 0.95;

/// The LDAP options of a rule. `Debug` is not derived, because they include a password.
#[derive(Clone)]
pub(crate) struct LdapConfig {
    /// The servers, which are tried in order until one responds.
    servers: Vec<(String, u16)>,
    encryption: Encryption,
    mode: BindMode,
    /// A digest of the LDAP options, so that a login checked against one directory or search filter is not accepted for
    /// a different one.
    pub options_digest: [u8; 32],
}

#[derive(Clone, Copy, PartialEq)]
enum Encryption {
    None,
    StartTls,
    Ldaps,
}

/// How a role's distinguished name is found.
#[derive(Clone)]
enum BindMode {
    SimpleBind { prefix: String, suffix: String },
    Search { base: String, scope: LdapSearchScope, filter: String, bind_name: String, bind_password: String },
}

impl std::fmt::Debug for LdapConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Directory").field("servers", &self.servers).finish_non_exhaustive()
    }
}

impl LdapConfig {
    /// Authenticates the user and returns the distinguished name. The reason for a failure is only logged.
    pub(crate) async fn authenticate(
        &self,
        instance: &Instance,
        user: &str,
        password: &[u8],
    ) -> PgResult<String> {
        // A bind without a password is anonymous, and succeeds under any name.
        if password.first().is_none_or(|byte| *byte == 0) {
            return Err(PgError::report(
                Severity::Fatal,
                code::INVALID_PASSWORD,
                "empty password returned by client",
            ));
        }
        let failed = || {
            crate::credentials::authorization_error(format!("LDAP authentication failed for user \"{user}\""))
        };
        // Some servers stop reading at a zero byte, and would check another name or password than the one given.
        if user.contains('\0') || password.contains(&0) {
            return Err(failed());
        }
        let limit = Duration::from_secs(instance.authentication_timeout_s()).mul_f64(LDAP_TIMEOUT_FRACTION);
        let deadline = Instant::now() + limit;
        for (asked, (host, port)) in self.servers.iter().enumerate() {
            // The last server gets all the remaining time, because a directory may wait for the user's second factor.
            let share = deadline.duration_since(Instant::now()).div_f64((self.servers.len() - asked) as f64);
            let answer = timeout(share, self.try_server(host, *port, user, password)).await;
            let error = match answer.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                Ok(name) => return Ok(name),
                Err(error) => error,
            };
            tracing::warn!(user, host, port, reason = error.to_string(), "LDAP authentication failed");
            if error.kind() == io::ErrorKind::PermissionDenied {
                break;
            }
        }
        Err(failed())
    }

    /// Authenticates against one server. `PermissionDenied` is a definite rejection; after any other error, the next
    /// server is tried.
    async fn try_server(&self, host: &str, port: u16, user: &str, password: &[u8]) -> io::Result<String> {
        let mut client = Client::connect(host, port, self.encryption).await?;
        let name = self.bind_user(&mut client, user, password).await;
        client.close().await;
        name
    }

    async fn bind_user(&self, client: &mut Client, user: &str, password: &[u8]) -> io::Result<String> {
        let name = match &self.mode {
            // The prefix and suffix contain no part of a distinguished name. The user name is then either a whole
            // distinguished name, or part of Active Directory's `DOMAIN\user` or `user@domain`, which have no escapes.
            BindMode::SimpleBind { prefix, suffix } if !prefix.contains('=') && !suffix.contains('=') => {
                format!("{prefix}{user}{suffix}")
            }
            BindMode::SimpleBind { prefix, suffix } => format!("{prefix}{}{suffix}", escape_dn_value(user)),
            BindMode::Search { base, scope, filter, bind_name, bind_password } => {
                let filter = filter::parse(filter, user).ok_or(io::ErrorKind::InvalidInput)?;
                client.bind(bind_name, bind_password.as_bytes()).await?;
                client.find_one(base, scope.clone(), filter).await?
            }
        };
        client.bind(&name, password).await?;
        Ok(name)
    }
}

/// Escapes a value for use in a distinguished name (RFC 4514, section 2.4).
fn escape_dn_value(value: &str) -> String {
    let escape = |(at, c): (usize, char)| {
        let is_special =
            "\"+,;<>\\".contains(c) || at == 0 && " #".contains(c) || c == ' ' && at + 1 == value.len();
        is_special.then_some('\\').into_iter().chain([c])
    };
    value.char_indices().flat_map(escape).collect()
}
