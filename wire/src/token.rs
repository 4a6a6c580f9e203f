//! Short-lived tokens: `redoubt1.EXPIRY.SIGNATURE`, where the signature is an HMAC of the expiry and the role.

use redoubt_session::scram::hmac;
use std::time::SystemTime;

const PREFIX: &str = "redoubt1.";

/// A token that is good for a role from now on for so long.
pub fn issue(secret: &str, role: &str, lifetime_s: u64) -> String {
    signed(secret, role, now_s() + lifetime_s)
}

/// The error is the cause, which the client may know.
pub(crate) fn check(secret: Option<&str>, role: &str, token: &str) -> Result<(), &'static str> {
    let expiry_s = token.strip_prefix(PREFIX).and_then(|rest| rest.split_once('.')?.0.parse().ok());
    let expiry_s = expiry_s.ok_or("the password is not a token")?;
    if !secret.is_some_and(|secret| is_same(signed(secret, role, expiry_s).as_bytes(), token.as_bytes())) {
        return Err("the token's signature does not match");
    }
    if now_s() < expiry_s { Ok(()) } else { Err("the token has expired") }
}

/// Compares digests, so that the time taken tells nothing of what is expected.
pub fn is_same(expected: &[u8], given: &[u8]) -> bool {
    hmac(expected, &[given]) == hmac(expected, &[expected])
}

/// Two lower-case digits for each byte.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// 256 random bits, in digits.
pub fn new_secret() -> String {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).expect("the operating system provides randomness");
    hex(&bytes)
}

fn signed(secret: &str, role: &str, expiry_s: u64) -> String {
    let head = format!("{PREFIX}{expiry_s}.");
    let signature = hmac(secret.as_bytes(), &[head.as_bytes(), role.as_bytes()]);
    head + &hex(&signature)
}

fn now_s() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs())
}
