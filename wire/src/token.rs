//! Short-lived authentication tokens: `redoubt2.ISSUED.EXPIRY.SIGNATURE`, where the signature is an HMAC of the other
//! fields and the role.

use redoubt_session::scram::hmac;
use std::time::SystemTime;

/// How far ahead of this server's clock the clock of a token's issuer may be. With more skew, the token would stay
/// valid for too long beyond its lifetime.
const MAX_CLOCK_SKEW_S: u64 = 300;

/// Issues an authentication token for a role. The token is valid for `lifetime_s` seconds from now.
pub fn issue_token(secret: &str, role: &str, lifetime_s: u64) -> String {
    let now_s = now_s();
    append_signature(secret, role, &format!("redoubt2.{now_s}.{}", now_s + lifetime_s))
}

/// Verifies a token for a role. The error gives the reason, and is safe to send to the client.
pub(crate) fn verify_token(secret: Option<&str>, role: &str, token: &str) -> Result<(), &'static str> {
    let (head, _) = token.rsplit_once('.').unwrap_or_default();
    let (issued_s, expiry_s) = parse_issue_and_expiry_s(head).ok_or("the password is not a token")?;
    if !secret.is_some_and(|secret| {
        secrets_match(append_signature(secret, role, head).as_bytes(), token.as_bytes())
    }) {
        return Err("the token's signature does not match");
    }
    if issued_s > now_s() + MAX_CLOCK_SKEW_S {
        return Err("the token was issued by a clock that is ahead of the server's");
    }
    if now_s() < expiry_s { Ok(()) } else { Err("the token has expired") }
}

/// Compares two secrets by their digests, so that the timing reveals nothing about the expected value.
pub fn secrets_match(expected: &[u8], given: &[u8]) -> bool {
    hmac(expected, &[given]) == hmac(expected, &[expected])
}

/// Returns 256 random bits in hexadecimal.
pub fn new_secret() -> String {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).expect("the operating system provides randomness");
    hex::encode(bytes)
}

fn parse_issue_and_expiry_s(head: &str) -> Option<(u64, u64)> {
    match Vec::from_iter(head.splitn(3, '.'))[..] {
        ["redoubt2", issued, expiry] => issued.parse().ok().zip(expiry.parse().ok()),
        _ => None,
    }
}

fn append_signature(secret: &str, role: &str, head: &str) -> String {
    let head = format!("{head}.");
    let signature = hmac(secret.as_bytes(), &[head.as_bytes(), role.as_bytes()]);
    head + &hex::encode(signature)
}

fn now_s() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs())
}
