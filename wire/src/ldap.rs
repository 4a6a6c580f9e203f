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
use tokio::time::timeout;

/// What a rule's options say. Not `Debug` by derivation, because it has a password.
#[derive(Clone)]
pub(crate) struct Directory {
    /// Tried in order, until one answers.
    servers: Vec<(String, u16)>,
    encryption: Encryption,
    mode: Mode,
    /// Of the options. A login by one directory or filter does not pass for another.
    pub digest: [u8; 32],
}

#[derive(Clone, Copy, PartialEq)]
enum Encryption {
    None,
    StartTls,
    Ldaps,
}

/// How a role's distinguished name is found.
#[derive(Clone)]
enum Mode {
    SimpleBind { prefix: String, suffix: String },
    Search { base: String, scope: LdapSearchScope, filter: String, bind_name: String, bind_password: String },
}

impl std::fmt::Debug for Directory {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Directory").field("servers", &self.servers).finish_non_exhaustive()
    }
}

impl Directory {
    /// Gives the user's distinguished name. Only the log gets the reason of a refusal.
    pub(crate) async fn authenticate(
        &self,
        instance: &Instance,
        user: &str,
        password: &str,
    ) -> PgResult<String> {
        // A bind without a password is anonymous, and succeeds under any name. Some servers stop reading at a zero byte.
        if password.is_empty() || password.starts_with('\0') {
            return Err(PgError::report(
                Severity::Fatal,
                code::INVALID_PASSWORD,
                "empty password returned by client",
            ));
        }
        // One share of the time is left for the rest of the login.
        let share =
            Duration::from_secs(instance.authentication_timeout_s()).div_f64(self.servers.len() as f64 + 1.0);
        for (host, port) in &self.servers {
            let answer = timeout(share, self.ask(host, *port, user, password)).await;
            let error = match answer.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                Ok(name) => return Ok(name),
                Err(error) => error,
            };
            tracing::warn!(user, host, port, reason = error.to_string(), "LDAP authentication failed");
            if error.kind() == io::ErrorKind::PermissionDenied {
                break;
            }
        }
        Err(crate::proof::invalid(format!("LDAP authentication failed for user \"{user}\"")))
    }

    /// `PermissionDenied` is the server's verdict. After other errors, the next server is asked.
    async fn ask(&self, host: &str, port: u16, user: &str, password: &str) -> io::Result<String> {
        let mut client = Client::connect(host, port, self.encryption).await?;
        let name = match &self.mode {
            // Active Directory's `DOMAIN\user` and `user@domain` are not distinguished names, and know no escapes.
            Mode::SimpleBind { prefix, suffix }
                if [prefix.as_str(), suffix, user].iter().all(|part| !part.contains('=')) =>
            {
                format!("{prefix}{user}{suffix}")
            }
            Mode::SimpleBind { prefix, suffix } => format!("{prefix}{}{suffix}", escaped(user)),
            Mode::Search { base, scope, filter, bind_name, bind_password } => {
                let filter = filter::parse(filter, user).ok_or(io::ErrorKind::InvalidInput)?;
                client.bind(bind_name, bind_password).await?;
                client.find_one(base, scope.clone(), filter).await?
            }
        };
        client.bind(&name, password).await?;
        client.unbind().await;
        Ok(name)
    }
}

/// As a value in a distinguished name (RFC 4514, section 2.4).
fn escaped(value: &str) -> String {
    let escape = |(at, c): (usize, char)| {
        let is_special =
            "\"+,;<>\\".contains(c) || at == 0 && " #".contains(c) || c == ' ' && at + 1 == value.len();
        is_special.then_some('\\').into_iter().chain([c])
    };
    value.char_indices().flat_map(escape).collect()
}
