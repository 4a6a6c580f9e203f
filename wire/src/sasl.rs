//! The server side of a SCRAM-SHA-256 exchange (RFC 5802, RFC 7677; PostgreSQL's auth-scram.c). It does no I/O: it
//! takes a client message and returns the response.
//!
//! A login that cannot succeed, such as one for an unknown user, goes through the same steps as any other, and its
//! failure does not reveal the reason.

use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_session::scram::{KEY_BYTES, Verifier, from_base64, hmac, to_base64};
use sha2::{Digest, Sha256};

/// The name of the SASL mechanism without channel binding.
pub const SCRAM_MECHANISM: &str = "SCRAM-SHA-256";
/// The name of the SASL mechanism with channel binding.
pub const SCRAM_PLUS_MECHANISM: &str = "SCRAM-SHA-256-PLUS";
/// The only supported type of channel binding (RFC 5929, section 4).
const CHANNEL_BINDING_TYPE: &str = "tls-server-end-point";
/// Bytes of randomness in the server's nonce.
const NONCE_BYTES: usize = 18;

/// The server's stored secret for the user.
pub struct ScramSecret {
    /// The verifier that client proofs are checked against. It is a mock if the user has no password.
    pub verifier: Verifier,
    /// Whether authentication must fail regardless of the proof, because the user does not exist or has no currently
    /// valid password.
    pub doomed: bool,
}

/// The state of a SCRAM exchange.
enum ScramState {
    AwaitingClientFirst,
    AwaitingClientFinal { first_bare: String, server_first: String, nonce: String, header: String },
    Finished,
}

/// One SCRAM exchange.
pub struct ScramExchange {
    secret: ScramSecret,
    /// The hash of the server's certificate, for channel binding. `None` if the connection is not encrypted, or no hash
    /// is defined for the certificate.
    channel_binding_data: Option<Vec<u8>>,
    /// Whether the client chose the mechanism with channel binding.
    uses_channel_binding: bool,
    state: ScramState,
}

/// The server's response to a client message.
#[derive(Debug, PartialEq, Eq)]
pub enum ScramResponse {
    /// The exchange continues with this challenge.
    Continue(String),
    /// Authentication succeeded. Contains the server's final message.
    Success(String),
    /// Authentication failed.
    Failure,
}

impl ScramExchange {
    /// Starts an exchange with the mechanism that the client chose. `channel_binding_data` is the hash of the server's
    /// certificate.
    ///
    /// # Errors
    /// `08P01` for a mechanism that was not offered.
    pub fn start(
        mechanism: &str,
        secret: ScramSecret,
        channel_binding_data: Option<Vec<u8>>,
    ) -> PgResult<ScramExchange> {
        let uses_channel_binding = match mechanism {
            SCRAM_MECHANISM => false,
            SCRAM_PLUS_MECHANISM if channel_binding_data.is_some() => true,
            _ => return Err(protocol_error("client selected an invalid SASL authentication mechanism")),
        };
        Ok(ScramExchange {
            secret,
            channel_binding_data,
            uses_channel_binding,
            state: ScramState::AwaitingClientFirst,
        })
    }

    /// Processes the client's next message.
    ///
    /// # Errors
    /// `08P01` or a related error for a message that violates the protocol. A wrong proof is not an error, but a
    /// `Failure` response.
    pub fn process_message(&mut self, message: &[u8]) -> PgResult<ScramResponse> {
        if message.is_empty() {
            return Err(malformed_message_error("The message is empty."));
        }
        if message.contains(&0) {
            return Err(malformed_message_error("Message length does not match input length."));
        }
        let text = std::str::from_utf8(message)
            .map_err(|_| malformed_message_error("The message is not valid UTF-8."))?;
        match std::mem::replace(&mut self.state, ScramState::Finished) {
            ScramState::AwaitingClientFirst => {
                self.handle_client_first(text, &server_nonce()?).map(ScramResponse::Continue)
            }
            ScramState::AwaitingClientFinal { first_bare, server_first, nonce, header } => {
                let message = self.read_client_final(text, &nonce, &header)?;
                let auth = [&first_bare, ",", &server_first, ",", message.without_proof].concat();
                let good = self.is_proof_valid(&message.proof, auth.as_bytes());
                if !good || self.secret.doomed {
                    return Ok(ScramResponse::Failure);
                }
                let signature = hmac(&self.secret.verifier.server_key, &[auth.as_bytes()]);
                Ok(ScramResponse::Success(format!("v={}", to_base64(&signature))))
            }
            ScramState::Finished => Err(protocol_error("the SASL exchange is over")),
        }
    }

    /// Handles the client-first message (`n,,n=,r=<nonce>` and its variants), and returns the response with the salt
    /// and both nonces.
    fn handle_client_first(&mut self, text: &str, server_nonce: &str) -> PgResult<String> {
        let (flag, rest) = self.read_channel_binding_flag(text)?;
        if rest.starts_with('a') {
            let message = "client uses authorization identity, but it is not supported";
            return Err(fatal_error(code::FEATURE_NOT_SUPPORTED, message));
        }
        let bare = rest.strip_prefix(',').ok_or_else(|| {
            malformed_message_error(&format!(
                "Unexpected attribute \"{}\" in client-first-message.",
                sanitize_char(rest)
            ))
        })?;
        if bare.starts_with('m') {
            let message = "client requires an unsupported SCRAM extension";
            return Err(fatal_error(code::FEATURE_NOT_SUPPORTED, message));
        }
        let mut reader = Attributes { rest: Some(bare) };
        // The user name here is ignored in favour of the one in the startup packet.
        reader.read_named('n')?;
        let client_nonce = reader.read_named('r')?;
        if !client_nonce.bytes().all(|byte| matches!(byte, 0x21..=0x7e) && byte != b',') {
            return Err(protocol_error("non-printable characters in SCRAM nonce"));
        }
        while !reader.is_empty() {
            reader.read_any()?;
        }
        let nonce = format!("{client_nonce}{server_nonce}");
        let Verifier { salt, iterations, .. } = &self.secret.verifier;
        let server_first = format!("r={nonce},s={},i={iterations}", to_base64(salt));
        self.state = ScramState::AwaitingClientFinal {
            first_bare: bare.to_string(),
            server_first: server_first.clone(),
            nonce,
            header: format!("{flag},,"),
        };
        Ok(server_first)
    }

    /// Parses the channel-binding flag. Returns it and the text after its comma.
    fn read_channel_binding_flag<'t>(&self, text: &'t str) -> PgResult<(&'t str, &'t str)> {
        let flag = &text[..text.chars().next().map_or(0, char::len_utf8)];
        let after_flag = |rest: &'t str| {
            rest.strip_prefix(',').ok_or_else(|| {
                malformed_message_error(&format!(
                    "Comma expected, but found character \"{}\".",
                    sanitize_char(rest)
                ))
            })
        };
        match flag {
            "n" | "y" if self.uses_channel_binding => Err(malformed_message_error(
                "The client selected SCRAM-SHA-256-PLUS, but the SCRAM message does not include channel binding data.",
            )),
            // A man in the middle has removed the channel-binding mechanism from the list.
            "y" if self.channel_binding_data.is_some() => {
                let message = "SCRAM channel binding negotiation error";
                Err(fatal_error(code::INVALID_AUTHORIZATION_SPECIFICATION, message).detail(
                    "The client supports SCRAM channel binding but thinks the server does not.  \
                     However, this server does support channel binding.",
                ))
            }
            "n" | "y" => Ok((flag, after_flag(&text[1..])?)),
            "p" if !self.uses_channel_binding => Err(malformed_message_error(
                "The client selected SCRAM-SHA-256 without channel binding, but the SCRAM message includes channel binding data.",
            )),
            "p" => {
                let mut reader = Attributes { rest: Some(text) };
                let kind = reader.read_named('p')?;
                if kind != CHANNEL_BINDING_TYPE {
                    return Err(protocol_error(&format!(
                        "unsupported SCRAM channel-binding type \"{}\"",
                        sanitize_text(kind)
                    )));
                }
                Ok((&text[..2 + kind.len()], reader.rest.unwrap_or("")))
            }
            _ => Err(malformed_message_error(&format!(
                "Unexpected channel-binding flag \"{}\".",
                sanitize_char(text)
            ))),
        }
    }

    /// Parses the client-final message: `c=<header and binding>,r=<nonces>,p=<proof>`.
    fn read_client_final<'t>(
        &self,
        text: &'t str,
        nonce: &str,
        header: &str,
    ) -> PgResult<ClientFinalMessage<'t>> {
        let mut reader = Attributes { rest: Some(text) };
        let mut expected = header.as_bytes().to_vec();
        if self.uses_channel_binding {
            expected.extend_from_slice(self.channel_binding_data.as_deref().unwrap_or_default());
        }
        if reader.read_named('c')? != to_base64(&expected) {
            return Err(if self.uses_channel_binding {
                fatal_error(code::INVALID_AUTHORIZATION_SPECIFICATION, "SCRAM channel binding check failed")
            } else {
                protocol_error("unexpected SCRAM channel-binding attribute in client-final-message")
            });
        }
        let both_nonces = reader.read_named('r')?;
        let (proof, before) = loop {
            let before = text.len() - reader.rest.map_or(0, str::len);
            let (name, value) = reader.read_any()?;
            if name == 'p' {
                break (value, before);
            }
        };
        let proof = from_base64(proof)
            .and_then(|bytes| <[u8; KEY_BYTES]>::try_from(bytes).ok())
            .ok_or_else(|| malformed_message_error("Malformed proof in client-final-message."))?;
        if !reader.is_empty() {
            return Err(malformed_message_error("Garbage found at the end of client-final-message."));
        }
        if both_nonces != nonce {
            return Err(protocol_error("invalid SCRAM response").detail("Nonce does not match."));
        }
        // The comma before the proof is not part of what is signed.
        Ok(ClientFinalMessage { without_proof: &text[..before - 1], proof })
    }

    /// Whether the client's proof matches the stored key, which shows that the client has the password.
    fn is_proof_valid(&self, proof: &[u8; KEY_BYTES], auth: &[u8]) -> bool {
        let stored_key = &self.secret.verifier.stored_key;
        let signature = hmac(stored_key, &[auth]);
        let mut client_key = *proof;
        client_key.iter_mut().zip(signature).for_each(|(key, byte)| *key ^= byte);
        let hash: [u8; KEY_BYTES] = Sha256::digest(client_key).into();
        constant_time_eq(&hash, stored_key)
    }
}

/// The parsed client-final message.
struct ClientFinalMessage<'t> {
    without_proof: &'t str,
    proof: [u8; KEY_BYTES],
}

/// Compares two keys in constant time.
fn constant_time_eq(left: &[u8; KEY_BYTES], right: &[u8; KEY_BYTES]) -> bool {
    std::hint::black_box(left.iter().zip(right).fold(0, |seen, (a, b)| seen | (a ^ b))) == 0
}

/// Returns a random nonce in base64, which is printable and contains no comma.
fn server_nonce() -> PgResult<String> {
    let mut bytes = [0; NONCE_BYTES];
    getrandom::fill(&mut bytes)
        .map_err(|error| PgError::internal(format!("could not generate random numbers: {error}")))?;
    Ok(to_base64(&bytes))
}

/// A parser for `a=value,b=value`. `rest` is `None` once the last value has been read.
struct Attributes<'t> {
    rest: Option<&'t str>,
}

impl<'t> Attributes<'t> {
    fn is_empty(&self) -> bool {
        self.rest.is_none_or(str::is_empty)
    }

    fn read_any(&mut self) -> PgResult<(char, &'t str)> {
        let text = self.rest.unwrap_or("");
        let mut chars = text.chars();
        let name = match chars.next() {
            Some(name) if name.is_ascii_alphabetic() => name,
            Some(_) => {
                return Err(malformed_message_error(&format!(
                    "Attribute expected, but found invalid character \"{}\".",
                    sanitize_char(text)
                )));
            }
            None => return Err(malformed_message_error("Attribute expected, but found end of string.")),
        };
        let value = self.read_value(name, chars.as_str())?;
        Ok((name, value))
    }

    fn read_named(&mut self, name: char) -> PgResult<&'t str> {
        let text = self.rest.unwrap_or("");
        let rest = text.strip_prefix(name).ok_or_else(|| {
            malformed_message_error(&format!(
                "Expected attribute \"{name}\" but found \"{}\".",
                sanitize_char(text)
            ))
        })?;
        self.read_value(name, rest)
    }

    fn read_value(&mut self, name: char, rest: &'t str) -> PgResult<&'t str> {
        let rest = rest.strip_prefix('=').ok_or_else(|| {
            malformed_message_error(&format!("Expected character \"=\" for attribute \"{name}\"."))
        })?;
        let (value, rest) = match rest.split_once(',') {
            Some((value, rest)) => (value, Some(rest)),
            None => (rest, None),
        };
        self.rest = rest;
        Ok(value)
    }
}

/// Formats the first character of `text` for an error message. An unprintable one is shown in hexadecimal.
fn sanitize_char(text: &str) -> String {
    match text.bytes().next().unwrap_or(0) {
        byte @ 0x21..=0x7e => char::from(byte).to_string(),
        byte => format!("0x{byte:02x}"),
    }
}

/// Shortens and sanitizes client-supplied text for an error message.
fn sanitize_text(text: &str) -> String {
    text.chars().take(30).map(|c| if c.is_ascii_graphic() { c } else { '?' }).collect()
}

fn fatal_error(code: redoubt_error::SqlState, message: &str) -> PgError {
    PgError::report(Severity::Fatal, code, message)
}

fn protocol_error(message: &str) -> PgError {
    fatal_error(code::PROTOCOL_VIOLATION, message)
}

fn malformed_message_error(detail: &str) -> PgError {
    protocol_error("malformed SCRAM message").detail(detail)
}

#[cfg(test)]
mod tests {
    use super::*;
    use redoubt_session::scram::derive_salted_password;

    const SALT: &str = "W22ZaJ0SNY7soEsUEjb6gQ==";

    fn start_exchange(mechanism: &str, doomed: bool, binding: Option<&[u8]>) -> ScramExchange {
        let verifier = Verifier::from_password("pencil", from_base64(SALT).unwrap(), 4096);
        ScramExchange::start(mechanism, ScramSecret { verifier, doomed }, binding.map(<[u8]>::to_vec))
            .unwrap()
    }

    /// The example from RFC 7677, with its server nonce in place of a random one.
    #[test]
    fn rfc_7677_example_succeeds() {
        let mut exchange = start_exchange(SCRAM_MECHANISM, false, None);
        let first = exchange
            .handle_client_first("n,,n=user,r=rOprNGfwEbeRWgbNEkqO", "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0");
        assert_eq!(
            first.unwrap(),
            "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"
        );
        let last = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                    p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
        let signature = "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";
        assert_eq!(
            exchange.process_message(last.as_bytes()).unwrap(),
            ScramResponse::Success(signature.into())
        );
    }

    /// Runs the exchange as a well-behaved client with the given password.
    fn log_in(
        exchange: &mut ScramExchange,
        header: &str,
        bound: &[u8],
        password: &str,
    ) -> PgResult<ScramResponse> {
        let bare = "n=,r=abc";
        let ScramResponse::Continue(first) =
            exchange.process_message(format!("{header}{bare}").as_bytes())?
        else {
            panic!("the exchange has two rounds")
        };
        let nonce = first.split(',').next().unwrap();
        let binding = to_base64(&[header.as_bytes(), bound].concat());
        let without_proof = format!("c={binding},{nonce}");
        let auth = format!("{bare},{first},{without_proof}");
        let salted = derive_salted_password(password.as_bytes(), &from_base64(SALT).unwrap(), 4096);
        let mut proof = hmac(&salted, &[b"Client Key"]);
        let stored: [u8; KEY_BYTES] = Sha256::digest(proof).into();
        let signature = hmac(&stored, &[auth.as_bytes()]);
        proof.iter_mut().zip(signature).for_each(|(key, byte)| *key ^= byte);
        exchange.process_message(format!("{without_proof},p={}", to_base64(&proof)).as_bytes())
    }

    #[test]
    fn only_valid_credentials_are_accepted() {
        let check =
            |mut exchange: ScramExchange, header: &str, bound: &[u8], password: &str, expect: &str| {
                let got = match log_in(&mut exchange, header, bound, password) {
                    Ok(ScramResponse::Success(_)) => "in".to_string(),
                    Ok(ScramResponse::Failure) => "out".to_string(),
                    Ok(other) => panic!("{other:?}"),
                    Err(error) => format!("{} {}", error.code(), error.message()),
                };
                assert_eq!(got, expect, "{header} {password}");
            };
        let hash: &[u8] = &[7; 32];
        let plus = "p=tls-server-end-point,,";
        check(start_exchange(SCRAM_MECHANISM, false, None), "n,,", b"", "pencil", "in");
        check(start_exchange(SCRAM_MECHANISM, false, None), "y,,", b"", "pencil", "in");
        check(start_exchange(SCRAM_MECHANISM, false, None), "n,,", b"", "pencils", "out");
        check(start_exchange(SCRAM_MECHANISM, true, None), "n,,", b"", "pencil", "out");
        check(start_exchange(SCRAM_MECHANISM, false, Some(hash)), "n,,", b"", "pencil", "in");
        check(start_exchange(SCRAM_PLUS_MECHANISM, false, Some(hash)), plus, hash, "pencil", "in");
        check(start_exchange(SCRAM_PLUS_MECHANISM, false, Some(hash)), plus, hash, "pen", "out");
        let other: &[u8] = &[8; 32];
        let wrong = "28000 SCRAM channel binding check failed";
        check(start_exchange(SCRAM_PLUS_MECHANISM, false, Some(hash)), plus, other, "pencil", wrong);
        let downgraded = "28000 SCRAM channel binding negotiation error";
        check(start_exchange(SCRAM_MECHANISM, false, Some(hash)), "y,,", b"", "pencil", downgraded);
        check(
            start_exchange(SCRAM_PLUS_MECHANISM, false, Some(hash)),
            "n,,",
            b"",
            "pencil",
            "08P01 malformed SCRAM message",
        );
        check(
            start_exchange(SCRAM_MECHANISM, false, Some(hash)),
            plus,
            hash,
            "pencil",
            "08P01 malformed SCRAM message",
        );
        check(
            start_exchange(SCRAM_PLUS_MECHANISM, false, Some(hash)),
            "p=tls-unique,,",
            hash,
            "pencil",
            "08P01 unsupported SCRAM channel-binding type \"tls-unique\"",
        );
        assert!(
            ScramExchange::start(
                SCRAM_PLUS_MECHANISM,
                start_exchange(SCRAM_MECHANISM, false, None).secret,
                None
            )
            .is_err()
        );
    }

    #[test]
    fn malformed_messages_are_rejected() {
        let check = |messages: &[&str], expect: &str| {
            let mut exchange = start_exchange(SCRAM_MECHANISM, false, None);
            let mut last = None;
            for message in messages {
                last = Some(exchange.process_message(message.as_bytes()));
            }
            let error = last.expect("some message").expect_err("a rule is broken");
            let detail = error.fields().detail.clone().unwrap_or_default();
            assert_eq!(format!("{}: {detail}", error.message()), expect, "{messages:?}");
        };
        check(&[""], "malformed SCRAM message: The message is empty.");
        check(&["x"], "malformed SCRAM message: Unexpected channel-binding flag \"x\".");
        check(&["n"], "malformed SCRAM message: Comma expected, but found character \"0x00\".");
        check(&["n,x"], "malformed SCRAM message: Unexpected attribute \"x\" in client-first-message.");
        check(&["n,a=b,"], "client uses authorization identity, but it is not supported: ");
        check(&["n,,m=1"], "client requires an unsupported SCRAM extension: ");
        check(&["n,,r=1"], "malformed SCRAM message: Expected attribute \"n\" but found \"r\".");
        check(&["n,,n=,r=a\u{7f}"], "non-printable characters in SCRAM nonce: ");
        check(
            &["n,,n=,r=a,1"],
            "malformed SCRAM message: Attribute expected, but found invalid character \"1\".",
        );
        check(
            &["n,,n=,r=a", "c=eSws"],
            "unexpected SCRAM channel-binding attribute in client-final-message: ",
        );
        check(
            &["n,,n=,r=a", "c=biws,r=a,p=AAAA"],
            "malformed SCRAM message: Malformed proof in client-final-message.",
        );
        let proof = to_base64(&[0; 32]);
        check(
            &["n,,n=,r=a", &format!("c=biws,r=a,p={proof}")],
            "invalid SCRAM response: Nonce does not match.",
        );
        check(
            &["n,,n=,r=a", "c=biws,r=a"],
            "malformed SCRAM message: Attribute expected, but found end of string.",
        );
    }
}
