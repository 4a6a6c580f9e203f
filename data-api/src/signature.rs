//! Verification of AWS Signature Version 4 in the `Authorization` header.

use crate::fault::{ApiError, ApiErrorKind};
use axum::http::request::Parts;
use chrono::{NaiveDateTime, Utc};
use redoubt_session::scram::hmac;
use redoubt_wire::token::secrets_match;
use sha2::{Digest, Sha256};

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const MAX_CLOCK_SKEW_S: i64 = 300;

/// The signature fields of a request, not yet verified.
pub(crate) struct Signature<'a> {
    pub key_id: &'a str,
    /// The credential scope, in the form `DAY/REGION/rds-data/aws4_request`.
    scope: &'a str,
    timestamp: &'a str,
    signed_headers: &'a str,
    signature_hex: &'a str,
}

impl<'a> Signature<'a> {
    /// Parses the signature, and performs all checks that need neither the key nor the body.
    pub(crate) fn parse(head: &'a Parts) -> Result<Self, ApiError> {
        let incomplete = || {
            ApiErrorKind::IncompleteSignature
                .with_message("the request needs an AWS4-HMAC-SHA256 signature over Host and X-Amz-Date")
        };
        let claim = Self::from_headers(head).ok_or_else(incomplete)?;
        let time =
            NaiveDateTime::parse_from_str(claim.timestamp, "%Y%m%dT%H%M%SZ").map_err(|_| incomplete())?;
        if (time.and_utc() - Utc::now()).num_seconds().abs() > MAX_CLOCK_SKEW_S {
            return Err(ApiErrorKind::InvalidSignature.with_message(format!(
                "Signature expired: {} is more than {MAX_CLOCK_SKEW_S} s from the server's time",
                claim.timestamp
            )));
        }
        match Vec::from_iter(claim.scope.split('/'))[..] {
            [day, _, "rds-data", "aws4_request"] if claim.timestamp.get(..8) == Some(day) => Ok(claim),
            _ => Err(ApiErrorKind::InvalidSignature
                .with_message("the credential must be scoped to the request's day and the service rds-data")),
        }
    }

    fn from_headers(head: &'a Parts) -> Option<Self> {
        let header = |name| head.headers.get(name)?.to_str().ok();
        let fields = header("authorization")?.strip_prefix(ALGORITHM)?;
        let field = |name| fields.split(',').find_map(|field| field.trim().strip_prefix(name));
        let ((key_id, scope), signed_headers) =
            (field("Credential=")?.split_once('/')?, field("SignedHeaders=")?);
        let names = Vec::from_iter(signed_headers.split(';'));
        let is_complete = names.contains(&"host")
            && names.contains(&"x-amz-date")
            && names.is_sorted_by(|a, b| a < b)
            && !signed_headers.contains(char::is_uppercase);
        is_complete.then_some(Signature {
            key_id,
            scope,
            timestamp: header("x-amz-date")?,
            signed_headers,
            signature_hex: field("Signature=")?,
        })
    }

    /// Verifies the signature. The path and query are not canonicalized, because no operation has a query string or a
    /// path that needs escaping.
    pub(crate) fn check(&self, secret: &str, head: &Parts, body: &[u8]) -> Result<(), ApiError> {
        let mut request =
            format!("{}\n{}\n{}\n", head.method, head.uri.path(), head.uri.query().unwrap_or_default());
        for name in self.signed_headers.split(';') {
            let values = head.headers.get_all(name).into_iter();
            let values = values.map(|value| {
                Vec::from_iter(String::from_utf8_lossy(value.as_bytes()).split_whitespace()).join(" ")
            });
            request += &format!("{name}:{}\n", Vec::from_iter(values).join(","));
        }
        request += &format!("\n{}\n{}", self.signed_headers, hex::encode(Sha256::digest(body)));
        let text = format!(
            "{ALGORITHM}\n{}\n{}\n{}",
            self.timestamp,
            self.scope,
            hex::encode(Sha256::digest(request))
        );
        let steps = self.scope.split('/').chain([text.as_str()]);
        let expected = steps
            .fold(format!("AWS4{secret}").into_bytes(), |key, step| hmac(&key, &[step.as_bytes()]).to_vec());
        match secrets_match(hex::encode(expected).as_bytes(), self.signature_hex.as_bytes()) {
            true => Ok(()),
            false => Err(ApiErrorKind::InvalidSignature
                .with_message("the signature does not match the request and the secret key")),
        }
    }
}
