//! Client-side authentication: trust, password, MD5 and SCRAM-SHA-256.

use super::{
    ConnectionInfo, MessageReader, RemoteConnection, connection_failure_error, parse_error_response,
    protocol_violation_error,
};
use crate::scram::md5_password_hash;
use pgwire::api::auth::sasl::scram::ScramClientAuth;
use pgwire::messages::startup::{Password, SASLInitialResponse, SASLResponse, Startup};
use redoubt_error::{PgResult, code};

impl RemoteConnection {
    pub(super) fn log_in(&mut self, info: &ConnectionInfo, parameters: &[(&str, &str)]) -> PgResult<()> {
        let user = info.get("user").unwrap_or_default();
        let fixed =
            [("user", user), ("database", info.get("dbname").unwrap_or(user)), ("client_encoding", "UTF8")];
        let given = ["options", "application_name"].into_iter().filter_map(|key| Some((key, info.get(key)?)));
        let mut startup = Startup::new();
        let all = parameters.iter().copied().chain(fixed).chain(given);
        startup.parameters.extend(all.map(|(key, value)| (key.into(), value.into())));
        self.send(startup)?;
        let password = || {
            info.get("password").ok_or_else(|| connection_failure_error("fe_sendauth: no password supplied"))
        };
        loop {
            match self.read_auth_request()? {
                (0, _) => return self.read_result().map(drop),
                (3, _) => self.send(Password::new(password()?.into()))?,
                (5, salt) => self.send(Password::new(md5_password_hash(
                    &md5_password_hash(password()?, user.as_bytes())["md5".len()..],
                    &salt,
                )))?,
                (10, _) => self.authenticate_scram(password()?)?,
                (method, _) => {
                    return Err(connection_failure_error(format!(
                        "authentication method {method} not supported"
                    )));
                }
            }
            self.used_password = true;
        }
    }

    fn read_auth_request(&mut self) -> PgResult<(u32, Vec<u8>)> {
        match self.receive()? {
            (b'R', body) => {
                self.may_try_other_encryption = false;
                Ok((MessageReader(&body).u32()?, body[4..].to_vec()))
            }
            (b'E', report) => {
                let error = parse_error_response(&report)?;
                self.may_try_other_encryption = error.code() != code::CANNOT_CONNECT_NOW;
                Err(connection_failure_error(format!("FATAL:  {}", error.message())))
            }
            _ => Err(protocol_violation_error()),
        }
    }

    /// Performs the SCRAM exchange (RFC 5802), without channel binding.
    fn authenticate_scram(&mut self, password: &str) -> PgResult<()> {
        let client = ScramClientAuth::new(String::new(), password.into());
        let (first, exchange) = client.build_client_first().map_err(connection_failure_error)?;
        self.send(SASLInitialResponse::new("SCRAM-SHA-256".into(), Some(first.into())))?;
        let (11, challenge) = self.read_auth_request()? else { return Err(protocol_violation_error()) };
        // pgwire checks the nonce, and limits the iterations of the key derivation, which cannot be interrupted.
        let (last, exchange) =
            exchange.build_client_final(&challenge).map_err(|_| protocol_violation_error())?;
        self.send(SASLResponse::new(last.into()))?;
        match self.read_auth_request()? {
            (12, signature) if exchange.verify_server_final(&signature).is_ok() => Ok(()),
            _ => Err(connection_failure_error("incorrect server signature")),
        }
    }
}
