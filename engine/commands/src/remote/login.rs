//! The client's side of logging in: trust, password, MD5 and SCRAM-SHA-256.

use super::{ConnectionInfo, Fields, Remote, failure, reported, text, violation};
use crate::scram::{derive, from_base64, hmac, md5, to_base64};
use redoubt_error::PgResult;
use sha2::{Digest, Sha256};

const PROTOCOL: [u8; 4] = [0, 3, 0, 0];
/// Deriving a key cannot be interrupted.
const MAX_ITERATIONS: u32 = 1_000_000;

impl Remote {
    pub(super) fn log_in(
        &mut self,
        info: &ConnectionInfo,
        local_user: &str,
        parameters: &[(&str, &str)],
    ) -> PgResult<()> {
        let user = info.get("user").unwrap_or(local_user);
        let fixed =
            [("user", user), ("database", info.get("dbname").unwrap_or(user)), ("client_encoding", "UTF8")];
        let given = ["options", "application_name"].into_iter().filter_map(|key| Some((key, info.get(key)?)));
        let body: String = parameters
            .iter()
            .copied()
            .chain(fixed)
            .chain(given)
            .flat_map(|(key, value)| [key, "\0", value, "\0"])
            .collect();
        self.write(&[&(body.len() as u32 + 9).to_be_bytes()[..], &PROTOCOL, body.as_bytes(), &[0]].concat())?;
        let password = || info.get("password").ok_or_else(|| failure("fe_sendauth: no password supplied"));
        loop {
            match self.request()? {
                (0, _) => return self.answer().map(drop),
                (3, _) => self.send(b'p', format!("{}\0", password()?).as_bytes())?,
                (5, salt) => self.send(
                    b'p',
                    format!("{}\0", md5(&md5(password()?, user.as_bytes())["md5".len()..], &salt)).as_bytes(),
                )?,
                (10, _) => self.prove(password()?)?,
                (method, _) => return Err(failure(format!("authentication method {method} not supported"))),
            }
            self.used_password = true;
        }
    }

    fn request(&mut self) -> PgResult<(u32, Vec<u8>)> {
        match self.receive()? {
            (b'R', body) => Ok((Fields(&body).u32()?, body[4..].to_vec())),
            (b'E', report) => Err(failure(format!("FATAL:  {}", reported(&report)?.message()))),
            _ => Err(violation()),
        }
    }

    /// RFC 5802, without channel binding.
    fn prove(&mut self, password: &str) -> PgResult<()> {
        let mut random = [0; 18];
        getrandom::fill(&mut random).map_err(failure)?;
        let own_nonce = to_base64(&random);
        let first = format!("n=,r={own_nonce}");
        self.send(
            b'p',
            &[&b"SCRAM-SHA-256\0"[..], &(first.len() as u32 + 3).to_be_bytes(), b"n,,", first.as_bytes()]
                .concat(),
        )?;
        let (11, challenge) = self.request()? else { return Err(violation()) };
        let challenge = text(&challenge)?;
        let part = |name: &str| challenge.split(',').find_map(|part| part.strip_prefix(name));
        let (Some(nonce), Some(salt), Some(Ok(iterations @ 1..=MAX_ITERATIONS))) = (
            part("r=").filter(|nonce| nonce.starts_with(&own_nonce)),
            part("s=").and_then(from_base64),
            part("i=").map(str::parse),
        ) else {
            return Err(violation());
        };
        let (salted, last) = (derive(password.as_bytes(), &salt, iterations), format!("c=biws,r={nonce}"));
        let (said, key) = (format!("{first},{challenge},{last}"), hmac(&salted, &[b"Client Key"]));
        let proof: Vec<u8> =
            hmac(&Sha256::digest(key), &[said.as_bytes()]).iter().zip(key).map(|(a, b)| a ^ b).collect();
        self.send(b'p', format!("{last},p={}", to_base64(&proof)).as_bytes())?;
        let signature = to_base64(&hmac(&hmac(&salted, &[b"Server Key"]), &[said.as_bytes()]));
        if self.request()? == (12, format!("v={signature}").into_bytes()) {
            Ok(())
        } else {
            Err(failure("incorrect server signature"))
        }
    }
}
