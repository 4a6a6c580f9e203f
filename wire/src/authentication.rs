//! Takes an accepted socket to a session: the startup packets, encryption, and authentication.

use crate::auth_gate::{AuthManager, AuthRules};
use crate::branch_relay::{BranchRelay, accept_private_login};
use crate::connection::Connection;
use crate::credentials::{AuthProof, ClientInfo, authorization_error};
use crate::encode::{put_error_fields, write_message};
use crate::frame::protocol_violation;
use crate::handover::{HandoverHandle, Transport};
use crate::hba::{ConnectionSource, Method, Rule};
use crate::login_log::LoginLog;
use crate::sasl::{SCRAM_MECHANISM, SCRAM_PLUS_MECHANISM, ScramExchange, ScramResponse, ScramSecret};
use crate::socket::Socket;
use crate::startup::{
    InitialRequest, LONG_CANCEL_KEY_MINOR_VERSION, StartupPacket, TlsAvailability, connection_lost,
    read_initial_request,
};
use crate::tls::{HANDSHAKE_RECORD_TYPE, Tls, TlsSocket};
use bytes::{Buf, BufMut, BytesMut};
use redoubt_error::{PgError, PgResult, Severity, code};
use redoubt_functions::Encoding;
use redoubt_session::branch_access::{BranchMode, ForwardedSession};
use redoubt_session::{Instance, LoginSecret, Session, scram};
use redoubt_version::Behavior;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};

/// Longest message of a SASL exchange, in bytes (PG_MAX_SASL_MESSAGE_LENGTH).
const MAX_SASL_MESSAGE_BYTES: usize = 1024;
/// The code of the AuthenticationCleartextPassword message.
const AUTH_REQ_PASSWORD: i32 = 3;
/// The code of the AuthenticationMD5Password message.
const AUTH_REQ_MD5: i32 = 5;
/// The code of the AuthenticationSASL message.
const AUTH_REQ_SASL: i32 = 10;
const AUTH_REQ_SASL_CONT: i32 = 11;
const AUTH_REQ_SASL_FIN: i32 = 12;

/// An authenticated client, with any unread input that followed its last authentication message.
struct AuthenticatedClient<S> {
    stream: S,
    input: BytesMut,
    session: ClientSession,
}

/// Where an authenticated client's statements run.
enum ClientSession {
    Here(Box<Session>),
    OnBranch(Box<BranchRelay>),
}

/// An authenticated client on either a plain or an encrypted stream.
enum EstablishedClient {
    Plain(Box<AuthenticatedClient<Socket>>),
    Encrypted(Box<AuthenticatedClient<TlsSocket>>),
}

/// Serves one accepted stream until it ends. Errors are reported to the client rather than returned, because the caller
/// could do nothing about them.
pub(crate) async fn serve(
    socket: Socket,
    client_info: ClientInfo,
    instance: Arc<Instance>,
    gate: Arc<AuthManager>,
    ticket: HandoverHandle,
) {
    let origin = client_info.source;
    let limit = Duration::from_secs(instance.authentication_timeout_s());
    let rules = gate.rules();
    let visit = gate.register_client();
    let entered = tokio::select! {
        entered = tokio::time::timeout(limit, establish_session(socket.clone(), client_info, &instance, &rules)) => entered,
        () = visit.wait_for_eviction() => {
            tracing::warn!(?origin, "closed an unauthenticated connection to make room for new ones");
            return;
        }
    };
    drop(visit);
    match entered {
        Ok(Some(EstablishedClient::Plain(guest))) => guest.run_connection(&socket, instance, ticket).await,
        Ok(Some(EstablishedClient::Encrypted(guest))) => {
            guest.run_connection(&socket, instance, ticket).await
        }
        // Like PostgreSQL, close without a message when the authentication timeout expires, because the client has not
        // identified itself.
        Ok(None) | Err(_) => {}
    }
}

impl<S: Transport> AuthenticatedClient<S> {
    async fn run_connection(self, socket: &Socket, instance: Arc<Instance>, ticket: HandoverHandle) {
        let session = match self.session {
            ClientSession::Here(session) => session,
            ClientSession::OnBranch(relay) => {
                // The connection cannot move, so a switchover must not wait for it.
                drop(ticket);
                socket.apply_keepalives(&instance.settings());
                return Box::pin(relay.run(self.stream, self.input, socket)).await;
            }
        };
        socket.attach_session(&session);
        let mut connection = Connection::new(self.stream, self.input, *session, instance, ticket);
        if connection.finish_startup().await {
            connection.run().await;
        }
    }
}

async fn establish_session(
    stream: Socket,
    client_info: ClientInfo,
    instance: &Arc<Instance>,
    rules: &AuthRules,
) -> Option<EstablishedClient> {
    let origin = client_info.source;
    let log = LoginLog::new(instance, origin);
    log.connection.log_receipt();
    let mut input = BytesMut::with_capacity(8192);
    // TLS is offered only on TCP connections.
    let offered = rules.tls.as_ref().filter(|_| matches!(origin, ConnectionSource::Host { .. }));
    let encryption = if offered.is_some() { TlsAvailability::Offered } else { TlsAvailability::Refused };
    // This buffer holds the first byte so that it can be peeked at. All later reads bypass it.
    let mut stream = BufReader::with_capacity(1, stream);
    let is_direct =
        Behavior::ExtendedHandshake.is_enabled() && stream.fill_buf().await.ok()? == [HANDSHAKE_RECORD_TYPE];
    let opening = if is_direct {
        Ok(InitialRequest::StartTls)
    } else {
        read_initial_request(&mut stream, &mut input, encryption).await
    };
    let (Ok(InitialRequest::StartTls), Some(tls)) = (&opening, offered) else {
        let door = LoginContext { client_info, instance, rules, tls: None };
        let session = door.handle_request(&mut stream, &mut input, opening, log).await?;
        return Some(EstablishedClient::Plain(Box::new(AuthenticatedClient {
            stream: stream.into_inner(),
            input,
            session,
        })));
    };
    assert!(input.is_empty(), "nothing that was said in the clear counts as said under encryption");
    let (visitor, mut stream) = match Box::pin(tls.accept_session(stream, &client_info, is_direct)).await {
        Ok(accepted) => accepted,
        Err(error) => {
            tracing::info!(?origin, %error, "could not accept SSL connection");
            return None;
        }
    };
    let opening = read_initial_request(&mut stream, &mut input, TlsAvailability::AlreadyActive).await;
    let door = LoginContext { client_info: visitor, instance, rules, tls: Some(tls) };
    let session = door.handle_request(&mut stream, &mut input, opening, log).await?;
    Some(EstablishedClient::Encrypted(Box::new(AuthenticatedClient { stream, input, session })))
}

/// The state of a connection between its startup packet and the start of its session.
struct LoginContext<'a> {
    client_info: ClientInfo,
    instance: &'a Arc<Instance>,
    rules: &'a AuthRules,
    tls: Option<&'a Tls>,
}

impl<'a> LoginContext<'a> {
    /// Handles the connection's initial request. Returns a session if one was requested and authentication succeeded.
    async fn handle_request<S>(
        self,
        stream: &mut S,
        input: &mut BytesMut,
        request: PgResult<InitialRequest>,
        mut log: LoginLog<'a>,
    ) -> Option<ClientSession>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let entered = match request {
            Ok(InitialRequest::Disconnected | InitialRequest::StartTls) => return None,
            Ok(InitialRequest::Cancel { pid, secret }) => {
                self.instance.cancel(pid, secret);
                return None;
            }
            Ok(InitialRequest::Start(packet)) if BranchMode::current().is_some() => {
                let login = accept_private_login(stream, input, packet, &self.client_info, self.instance);
                Box::pin(login).await.transpose()?.map(|session| ClientSession::Here(session.into()))
            }
            Ok(InitialRequest::Start(packet)) => {
                self.authenticate_and_start(stream, input, packet, &mut log).await
            }
            Err(error) => Err(error),
        };
        match entered {
            Ok(session) => Some(session),
            Err(error) => {
                if error.code() != code::CONNECTION_FAILURE {
                    log.log_failure(&error);
                }
                reject_client(stream, &error).await;
                None
            }
        }
    }

    async fn authenticate_and_start<S>(
        self,
        stream: &mut S,
        input: &mut BytesMut,
        mut packet: StartupPacket,
        log: &mut LoginLog<'a>,
    ) -> PgResult<ClientSession>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        if let Some(answer) = packet.negotiate_version() {
            stream.write_all(&answer).await.map_err(connection_lost)?;
        }
        // The access rules must see the names that the catalogs are searched for.
        let destination = self.instance.take_destination(&mut packet.parameters)?;
        let rule = self.matching_rule(&packet, log)?;
        let method = rule.method;
        let user = packet.get("user").unwrap_or_default();
        let mut system_user = self.client_info.system_user(method, user);
        if matches!(method, Method::Token | Method::Password | Method::Ldap) {
            send_auth_request(stream, AUTH_REQ_PASSWORD, b"").await?;
            let said = read_response(stream, input).await?;
            if let Some(directory) = &rule.ldap_config {
                let password = said.strip_suffix(b"\0").unwrap_or(&said[..]);
                let name = Box::pin(directory.authenticate(self.instance, user, password)).await?;
                system_user = self.client_info.system_user(method, &name);
            } else {
                let said = String::from_utf8_lossy(&said);
                let password = said.trim_end_matches('\0');
                self.rules.check_auth_proof(self.instance, rule, user, AuthProof::Password(password))?;
            }
        } else if method.needs_password_or_token() {
            let found = self.instance.login_secret(user)?;
            match &found.md5 {
                // A client that has no password to send would give up, and never see the error's hint.
                _ if rule.owner_rule.is_some() && found.is_initial_superuser_without_password => {
                    return Err(rule.explain_refusal(password_failure_error(user)));
                }
                Some(hash) if method == Method::Md5 => authenticate_md5(stream, input, user, hash).await?,
                _ => self
                    .authenticate_scram(stream, input, user, found)
                    .await
                    .map_err(|error| rule.explain_refusal(error))?,
            }
        }
        log.log_success(system_user.as_deref());
        let mut start = self.client_info.session_start_info(packet.parameters, system_user);
        log.connection.continue_in(&mut start);
        let has_long_secret = packet.minor_version >= LONG_CANCEL_KEY_MINOR_VERSION;
        if let Some(destination) = destination {
            let forwarded = ForwardedSession::open(self.instance, start, &destination, has_long_secret)?;
            return Ok(ClientSession::OnBranch(BranchRelay::new(forwarded).into()));
        }
        let mut session = Session::start(self.instance, start)?;
        if has_long_secret {
            session.use_long_cancel_secret()?;
        }
        Ok(ClientSession::Here(session.into()))
    }

    /// Returns the `pg_hba.conf` rule that matches the connection.
    fn matching_rule(&self, packet: &StartupPacket, log: &mut LoginLog<'a>) -> PgResult<&'a Rule> {
        let user = packet.get("user").filter(|user| !user.is_empty()).ok_or_else(|| {
            authorization_error("no PostgreSQL user name specified in startup packet".into())
        })?;
        let database = packet.get("database").filter(|name| !name.is_empty()).unwrap_or(user);
        self.rules.check_access(self.instance, &self.client_info, user, database, log)
    }

    /// Authenticates the client with SCRAM.
    async fn authenticate_scram<S>(
        &self,
        stream: &mut S,
        input: &mut BytesMut,
        user: &str,
        found: LoginSecret,
    ) -> PgResult<()>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let binding = self.tls.and_then(Tls::channel_binding_hash).map(<[u8]>::to_vec);
        let mut offer = Vec::new();
        for mechanism in binding.iter().map(|_| SCRAM_PLUS_MECHANISM).chain([SCRAM_MECHANISM]) {
            offer.extend_from_slice(mechanism.as_bytes());
            offer.push(0);
        }
        offer.push(0);
        send_auth_request(stream, AUTH_REQ_SASL, &offer).await?;

        let mut response = read_response(stream, input).await?;
        let (mechanism, initial) = parse_sasl_initial_response(&mut response)?;
        let secret = ScramSecret { verifier: found.verifier, doomed: found.failure_reason.is_some() };
        let mut exchange = ScramExchange::start(&mechanism, secret, binding)?;
        let mut said = match initial {
            Some(said) => said,
            None => {
                send_auth_request(stream, AUTH_REQ_SASL_CONT, b"").await?;
                read_response(stream, input).await?
            }
        };
        loop {
            match exchange.process_message(&said)? {
                ScramResponse::Continue(text) => {
                    send_auth_request(stream, AUTH_REQ_SASL_CONT, text.as_bytes()).await?
                }
                ScramResponse::Success(text) => {
                    return send_auth_request(stream, AUTH_REQ_SASL_FIN, text.as_bytes()).await;
                }
                ScramResponse::Failure => return Err(password_failure_error(user)),
            }
            said = read_response(stream, input).await?;
        }
    }
}

/// Runs MD5 authentication: the client must send the hash of the stored password hash and a salt.
async fn authenticate_md5<S>(stream: &mut S, input: &mut BytesMut, user: &str, hash: &str) -> PgResult<()>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let mut salt = [0; 4];
    getrandom::fill(&mut salt)
        .map_err(|error| PgError::internal(format!("could not generate random numbers: {error}")))?;
    send_auth_request(stream, AUTH_REQ_MD5, &salt).await?;
    let said = read_response(stream, input).await?;
    let expected = scram::md5_password_hash(hash, &salt) + "\0";
    if crate::token::secrets_match(expected.as_bytes(), &said) {
        Ok(())
    } else {
        Err(password_failure_error(user))
    }
}

/// Returns the error for a wrong password. It is the same for every reason, which only the log has.
pub(crate) fn password_failure_error(user: &str) -> PgError {
    let message = format!("password authentication failed for user \"{user}\"");
    PgError::report(Severity::Fatal, code::INVALID_PASSWORD, message)
}

/// Sends the error and closes the stream. It does not matter if the client has already disconnected.
pub(crate) async fn reject_client<S: AsyncWrite + Unpin>(stream: &mut S, error: &PgError) {
    if stream.write_all(&encode_fatal_error(error)).await.is_ok() {
        let _closed = stream.shutdown().await;
    }
}

fn encode_fatal_error(error: &PgError) -> BytesMut {
    let mut buffer = BytesMut::new();
    let fatal = error.clone().with_severity(Severity::Fatal);
    write_message(&mut buffer, b'E', |body| put_error_fields(body, &fatal, "", Encoding::UTF8));
    buffer
}

/// Returns the encoded `57P03` error that is sent to a client when no instance can serve it.
pub fn unavailable_response(reason: &str) -> Vec<u8> {
    encode_fatal_error(&PgError::new(code::CANNOT_CONNECT_NOW, reason)).to_vec()
}

/// Sends an authentication request.
async fn send_auth_request<S: AsyncWrite + Unpin>(stream: &mut S, request: i32, data: &[u8]) -> PgResult<()> {
    let mut buffer = BytesMut::new();
    write_message(&mut buffer, b'R', |body| {
        body.put_i32(request);
        body.put_slice(data);
    });
    stream.write_all(&buffer).await.map_err(connection_lost)?;
    stream.flush().await.map_err(connection_lost)
}

/// Reads the body of the client's next message, which must be a short password or SASL response.
async fn read_response<S: AsyncRead + Unpin>(stream: &mut S, input: &mut BytesMut) -> PgResult<BytesMut> {
    read_client_message(stream, input, MAX_SASL_MESSAGE_BYTES).await
}

/// Reads the body of an authentication message that has at most `max_bytes`.
pub(crate) async fn read_client_message<S: AsyncRead + Unpin>(
    stream: &mut S,
    input: &mut BytesMut,
    max_bytes: usize,
) -> PgResult<BytesMut> {
    loop {
        if let Some(kind) = input.first().filter(|kind| **kind != b'p') {
            return Err(protocol_violation(&format!("expected SASL response, got message type {kind}")));
        }
        if let Some(&[_, a, b, c, d]) = input.first_chunk::<5>() {
            let length = i32::from_be_bytes([a, b, c, d]);
            if !(4..=max_bytes as i32 + 4).contains(&length) {
                return Err(protocol_violation("invalid message length"));
            }
            let total = length as usize + 1;
            if input.len() >= total {
                let mut response = input.split_to(total);
                response.advance(5);
                return Ok(response);
            }
        }
        // Read no more than the longest allowed message.
        let room = (max_bytes + 5).saturating_sub(input.len()).max(1);
        let mut limited = (&mut *stream).take(room as u64);
        if limited.read_buf(input).await.map_err(connection_lost)? == 0 {
            return Err(connection_lost(std::io::ErrorKind::UnexpectedEof.into()));
        }
    }
}

/// Parses a SASLInitialResponse into the mechanism and the client's first message, which is absent if the client waits
/// for a challenge.
fn parse_sasl_initial_response(body: &mut BytesMut) -> PgResult<(String, Option<BytesMut>)> {
    let short = || protocol_violation("insufficient data left in message");
    let end = body
        .iter()
        .position(|byte| *byte == 0)
        .ok_or_else(|| protocol_violation("invalid string in message"))?;
    let mechanism = String::from_utf8_lossy(&body.split_to(end)).into_owned();
    body.advance(1);
    let length = body.try_get_i32().map_err(|_| short())?;
    let message = match usize::try_from(length) {
        Err(_) if length == -1 => None,
        Ok(length) if length <= body.len() => Some(body.split_to(length)),
        _ => return Err(short()),
    };
    if body.is_empty() { Ok((mechanism, message)) } else { Err(protocol_violation("invalid message format")) }
}
