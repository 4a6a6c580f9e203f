//! Takes an accepted socket to a session: the startup packets, encryption, and authentication.

use crate::connection::Connection;
use crate::door::{Door, Rules};
use crate::encode::{message, put_report};
use crate::frame::violation;
use crate::handover::{Ticket, Transport};
use crate::hba::{Method, Origin, Rule};
use crate::proof::{Proof, Visitor, invalid};
use crate::sasl::{Answer, Exchange, SCRAM, SCRAM_PLUS, Secret};
use crate::socket::Socket;
use crate::startup::{Encryption, LONG_SECRET_MINOR, Opening, StartupPacket, connection_lost, open};
use crate::tls::{HANDSHAKE_RECORD, Tls, TlsSocket};
use bytes::{Buf, BufMut, BytesMut};
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::Encoding;
use redoubt_session::{Instance, LoginSecret, Session, scram};
use redoubt_version::Behavior;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};

/// Longest message of a SASL exchange, in bytes (PG_MAX_SASL_MESSAGE_LENGTH).
const SASL_MESSAGE_BYTES: usize = 1024;
/// AuthenticationCleartextPassword.
const CLEARTEXT_PASSWORD: i32 = 3;
/// AuthenticationMD5Password.
const MD5_PASSWORD: i32 = 5;
/// AuthenticationSASL, AuthenticationSASLContinue and AuthenticationSASLFinal.
const SASL_START: i32 = 10;
const SASL_CONTINUE: i32 = 11;
const SASL_FINAL: i32 = 12;

/// An authenticated client, with any unread input that followed its last authentication message.
struct Guest<S> {
    stream: S,
    input: BytesMut,
    session: Session,
}

/// An authenticated client on either a plain or an encrypted stream.
enum Entered {
    Plain(Box<Guest<Socket>>),
    Encrypted(Box<Guest<TlsSocket>>),
}

/// Serves one accepted stream until it ends. Errors are reported to the client rather than returned, because the caller
/// could do nothing about them.
pub(crate) async fn serve(
    socket: Socket,
    visitor: Visitor,
    instance: Arc<Instance>,
    door: Arc<Door>,
    ticket: Ticket,
) {
    let origin = visitor.origin;
    let limit = Duration::from_secs(instance.authentication_timeout_s());
    let logged_id = instance.log_arrival(origin.peer());
    let rules = door.rules();
    let visit = door.visit();
    let entered = tokio::select! {
        entered = tokio::time::timeout(limit, enter(socket.clone(), visitor, logged_id, &instance, &rules)) => entered,
        () = visit.shown_out() => {
            tracing::warn!(?origin, "a client that had not said who it is gave way to others");
            return;
        }
    };
    drop(visit);
    match entered {
        Ok(Some(Entered::Plain(guest))) => guest.stay(&socket, instance, ticket).await,
        Ok(Some(Entered::Encrypted(guest))) => guest.stay(&socket, instance, ticket).await,
        // Like PostgreSQL, close without a message when the authentication timeout expires, because the client has not
        // identified itself.
        Ok(None) | Err(_) => {}
    }
}

impl<S: Transport> Guest<S> {
    async fn stay(self, socket: &Socket, instance: Arc<Instance>, ticket: Ticket) {
        socket.serves(&self.session);
        let mut connection = Connection::new(self.stream, self.input, self.session, instance, ticket);
        if connection.greet().await {
            connection.run().await;
        }
    }
}

async fn enter(
    stream: Socket,
    visitor: Visitor,
    logged_id: Option<i32>,
    instance: &Arc<Instance>,
    rules: &Rules,
) -> Option<Entered> {
    let origin = visitor.origin;
    let mut input = BytesMut::with_capacity(8192);
    // TLS is offered only on TCP connections.
    let offered = rules.tls.as_ref().filter(|_| matches!(origin, Origin::Host { .. }));
    let encryption = if offered.is_some() { Encryption::Offered } else { Encryption::Refused };
    // This buffer holds the first byte so that it can be peeked at. All later reads bypass it.
    let mut stream = BufReader::with_capacity(1, stream);
    let is_direct =
        Behavior::ExtendedHandshake.is_on() && stream.fill_buf().await.ok()? == [HANDSHAKE_RECORD];
    let opening = if is_direct { Ok(Opening::Tls) } else { open(&mut stream, &mut input, encryption).await };
    let (Ok(Opening::Tls), Some(tls)) = (&opening, offered) else {
        let door = Threshold { visitor, logged_id, instance, rules, tls: None };
        let session = door.cross(&mut stream, &mut input, opening).await?;
        return Some(Entered::Plain(Box::new(Guest { stream: stream.into_inner(), input, session })));
    };
    assert!(input.is_empty(), "nothing that was said in the clear counts as said under encryption");
    let (visitor, mut stream) = match Box::pin(tls.accept_session(stream, origin, is_direct)).await {
        Ok(accepted) => accepted,
        Err(error) => {
            tracing::info!(?origin, %error, "could not accept SSL connection");
            return None;
        }
    };
    let opening = open(&mut stream, &mut input, Encryption::Done).await;
    let door = Threshold { visitor, logged_id, instance, rules, tls: Some(tls) };
    let session = door.cross(&mut stream, &mut input, opening).await?;
    Some(Entered::Encrypted(Box::new(Guest { stream, input, session })))
}

/// The state of a connection between its startup packet and the start of its session.
struct Threshold<'a> {
    visitor: Visitor,
    logged_id: Option<i32>,
    instance: &'a Arc<Instance>,
    rules: &'a Rules,
    tls: Option<&'a Tls>,
}

impl Threshold<'_> {
    /// Handles the connection's initial request. Returns a session if one was requested and authentication succeeded.
    async fn cross<S>(
        self,
        stream: &mut S,
        input: &mut BytesMut,
        opening: PgResult<Opening>,
    ) -> Option<Session>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let (instance, logged_id, peer) = (self.instance, self.logged_id, self.visitor.origin.peer());
        let entered = match opening {
            Ok(Opening::Gone | Opening::Tls) => return None,
            Ok(Opening::Cancel { pid, secret }) => {
                self.instance.cancel(pid, secret);
                return None;
            }
            Ok(Opening::Start(packet)) => self.start(stream, input, packet).await,
            Err(error) => Err(error),
        };
        match entered {
            Ok(session) => Some(session),
            Err(error) => {
                if error.code() != code::CONNECTION_FAILURE {
                    instance.log(logged_id, peer, &error.clone().with_severity(Severity::Fatal));
                }
                refuse(stream, &error).await;
                None
            }
        }
    }

    async fn start<S>(
        self,
        stream: &mut S,
        input: &mut BytesMut,
        mut packet: StartupPacket,
    ) -> PgResult<Session>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        if let Some(answer) = packet.negotiate() {
            stream.write_all(&answer).await.map_err(connection_lost)?;
        }
        let rule = self.rule(&packet)?;
        let method = rule.method;
        let user = packet.get("user").unwrap_or_default();
        let mut system_user = self.visitor.system_user(method, user);
        if matches!(method, Method::Token | Method::Password | Method::Ldap) {
            send(stream, CLEARTEXT_PASSWORD, b"").await?;
            let said = read_response(stream, input).await?;
            if let Some(directory) = &rule.directory {
                let password = said.strip_suffix(b"\0").unwrap_or(&said[..]);
                let name = Box::pin(directory.authenticate(self.instance, user, password)).await?;
                system_user = self.visitor.system_user(method, &name);
            } else {
                let said = String::from_utf8_lossy(&said);
                let password = said.trim_end_matches('\0');
                self.rules.check_proof(self.instance, rule, user, Proof::Password(password))?;
            }
        } else if method.needs_secret() {
            let found = self.instance.login_secret(user)?;
            match &found.md5 {
                Some(hash) if method == Method::Md5 => challenge_md5(stream, input, user, hash).await?,
                _ => self.scram(stream, input, user, found).await?,
            }
        }
        let mut start = self.visitor.session_start(packet.parameters, system_user);
        start.logged_id = self.logged_id;
        let mut session = Session::start(self.instance, start)?;
        if packet.minor >= LONG_SECRET_MINOR {
            session.lengthen_secret()?;
        }
        Ok(session)
    }

    /// Applies `pg_hba.conf`.
    fn rule(&self, packet: &StartupPacket) -> PgResult<&Rule> {
        let user = packet
            .get("user")
            .filter(|user| !user.is_empty())
            .ok_or_else(|| invalid("no PostgreSQL user name specified in startup packet".into()))?;
        let database = packet.get("database").filter(|name| !name.is_empty()).unwrap_or(user);
        self.rules.admit(self.instance, &self.visitor, user, database)
    }

    /// Authenticates the client with SCRAM.
    async fn scram<S>(
        &self,
        stream: &mut S,
        input: &mut BytesMut,
        user: &str,
        found: LoginSecret,
    ) -> PgResult<()>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let binding = self.tls.and_then(Tls::binding).map(<[u8]>::to_vec);
        let mut offer = Vec::new();
        for mechanism in binding.iter().map(|_| SCRAM_PLUS).chain([SCRAM]) {
            offer.extend_from_slice(mechanism.as_bytes());
            offer.push(0);
        }
        offer.push(0);
        send(stream, SASL_START, &offer).await?;

        let mut response = read_response(stream, input).await?;
        let (mechanism, initial) = read_initial(&mut response)?;
        let secret = Secret { verifier: found.verifier, doomed: found.doomed.is_some() };
        let mut exchange = Exchange::start(&mechanism, secret, binding)?;
        let mut said = match initial {
            Some(said) => said,
            None => {
                send(stream, SASL_CONTINUE, b"").await?;
                read_response(stream, input).await?
            }
        };
        loop {
            match exchange.take(&said)? {
                Answer::Continue(text) => send(stream, SASL_CONTINUE, text.as_bytes()).await?,
                Answer::Success(text) => return send(stream, SASL_FINAL, text.as_bytes()).await,
                Answer::Failure => return Err(wrong_password(user, found.doomed)),
            }
            said = read_response(stream, input).await?;
        }
    }
}

/// Runs MD5 authentication: the client must send the hash of the stored password hash and a salt.
async fn challenge_md5<S>(stream: &mut S, input: &mut BytesMut, user: &str, hash: &str) -> PgResult<()>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut salt = [0; 4];
    getrandom::fill(&mut salt).map_err(|error| PgError::internal(format!("no random numbers: {error}")))?;
    send(stream, MD5_PASSWORD, &salt).await?;
    let said = read_response(stream, input).await?;
    let expected = scram::md5(hash, &salt) + "\0";
    if crate::token::is_same(expected.as_bytes(), &said) { Ok(()) } else { Err(wrong_password(user, None)) }
}

/// Logs the reason why password authentication failed, and returns a generic error, because the client must not learn
/// the reason.
pub(crate) fn wrong_password(user: &str, reason: Option<&str>) -> PgError {
    let reason = reason.unwrap_or("the proof does not fit the password");
    tracing::warn!(user, reason, "password authentication failed");
    let message = format!("password authentication failed for user \"{user}\"");
    PgError::report(Severity::Fatal, code::INVALID_PASSWORD, message).routine("auth_failed")
}

/// Sends the error and closes the stream. It does not matter if the client has already disconnected.
pub(crate) async fn refuse<S: AsyncWrite + Unpin>(stream: &mut S, error: &PgError) {
    if stream.write_all(&refusal(error)).await.is_ok() {
        let _closed = stream.shutdown().await;
    }
}

fn refusal(error: &PgError) -> BytesMut {
    let mut buffer = BytesMut::new();
    let fatal = error.clone().with_severity(Severity::Fatal);
    message(&mut buffer, b'E', |body| put_report(body, &fatal, "", Encoding::UTF8));
    buffer
}

/// Returns the encoded `57P03` error that is sent to a client when no instance can serve it.
pub fn unavailable(reason: &str) -> Vec<u8> {
    refusal(&PgError::new(code::CANNOT_CONNECT_NOW, reason)).to_vec()
}

/// Sends an authentication request.
async fn send<S: AsyncWrite + Unpin>(stream: &mut S, request: i32, data: &[u8]) -> PgResult<()> {
    let mut buffer = BytesMut::new();
    message(&mut buffer, b'R', |body| {
        body.put_i32(request);
        body.put_slice(data);
    });
    stream.write_all(&buffer).await.map_err(connection_lost)?;
    stream.flush().await.map_err(connection_lost)
}

/// Reads the body of the client's next message, which must be a short password or SASL response.
async fn read_response<S: AsyncRead + Unpin>(stream: &mut S, input: &mut BytesMut) -> PgResult<BytesMut> {
    loop {
        if let Some(kind) = input.first().filter(|kind| **kind != b'p') {
            return Err(violation(&format!("expected SASL response, got message type {kind}")));
        }
        if let Some(&[_, a, b, c, d]) = input.first_chunk::<5>() {
            let length = i32::from_be_bytes([a, b, c, d]);
            if !(4..=SASL_MESSAGE_BYTES as i32 + 4).contains(&length) {
                return Err(violation("invalid message length"));
            }
            let total = length as usize + 1;
            if input.len() >= total {
                let mut response = input.split_to(total);
                response.advance(5);
                return Ok(response);
            }
        }
        // Read no more than the longest allowed message.
        let room = (SASL_MESSAGE_BYTES + 5).saturating_sub(input.len()).max(1);
        let mut limited = (&mut *stream).take(room as u64);
        if limited.read_buf(input).await.map_err(connection_lost)? == 0 {
            return Err(connection_lost(std::io::ErrorKind::UnexpectedEof.into()));
        }
    }
}

/// Parses a SASLInitialResponse into the mechanism and the client's first message, which is absent if the client waits
/// for a challenge.
fn read_initial(body: &mut BytesMut) -> PgResult<(String, Option<BytesMut>)> {
    let short = || violation("insufficient data left in message");
    let end =
        body.iter().position(|byte| *byte == 0).ok_or_else(|| violation("invalid string in message"))?;
    let mechanism = String::from_utf8_lossy(&body.split_to(end)).into_owned();
    body.advance(1);
    let length = body.try_get_i32().map_err(|_| short())?;
    let message = match usize::try_from(length) {
        Err(_) if length == -1 => None,
        Ok(length) if length <= body.len() => Some(body.split_to(length)),
        _ => return Err(short()),
    };
    if body.is_empty() { Ok((mechanism, message)) } else { Err(violation("invalid message format")) }
}
