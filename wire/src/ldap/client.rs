//! One connection to a directory server. `ldap3_proto` writes and reads the messages, and bounds their size and depth.

use super::Encryption;
use futures_util::StreamExt;
use ldap3_lber::structure::{PL, StructureTag};
use ldap3_proto::LdapCodec;
use ldap3_proto::proto::{
    LdapBindCred, LdapBindRequest, LdapDerefAliases, LdapExtendedRequest, LdapFilter, LdapMsg, LdapOp,
    LdapResult, LdapResultCode, LdapSearchRequest, LdapSearchScope,
};
use rustls::pki_types::{CertificateDer, ServerName, pem::PemObject};
use std::io::{Error, ErrorKind, Result};
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_util::codec::FramedRead;

const START_TLS_OID: &str = "1.3.6.1.4.1.1466.20037";
const NO_ATTRIBUTES_OID: &str = "1.1";
/// The environment variable that names the trusted CA certificates. It is the one that OpenLDAP reads, and so the same
/// one that PostgreSQL uses.
const CA_CERT_ENV_VAR: &str = "LDAPTLS_CACERT";

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

pub(super) struct Client {
    stream: FramedRead<Box<dyn Stream>, LdapCodec>,
    last_message_id: i32,
}

impl Client {
    pub(super) async fn connect(host: &str, port: u16, encryption: Encryption) -> Result<Client> {
        // Wrap the error, so that a firewall's `PermissionDenied` is not mistaken for a rejection by the server.
        let socket = TcpStream::connect((host, port)).await.map_err(Error::other)?;
        socket.set_nodelay(true)?;
        let mut plain = Client::from_stream(socket);
        match encryption {
            Encryption::None => return Ok(plain),
            Encryption::Ldaps => {}
            Encryption::StartTls => {
                plain
                    .send(LdapOp::ExtendedRequest(LdapExtendedRequest {
                        name: START_TLS_OID.into(),
                        value: None,
                    }))
                    .await?;
                let LdapOp::ExtendedResponse(response) = plain.receive().await? else {
                    return Err(unexpected_response_error());
                };
                check_result(&response.res, "could not start TLS").map_err(Error::other)?;
            }
        }
        let connector = tokio::task::spawn_blocking(tls_connector).await??;
        let name = ServerName::try_from(host.to_owned()).map_err(Error::other)?;
        // Any data received before the TLS handshake is dropped with the buffer.
        connector.connect(name, plain.stream.into_inner()).await.map(Client::from_stream)
    }

    pub(super) async fn bind(&mut self, name: &str, password: &[u8]) -> Result<()> {
        let request =
            LdapBindRequest { version: 3, dn: name.into(), cred: LdapBindCred::Simple(String::new()) };
        let mut message = self.build_message(LdapOp::BindRequest(request));
        // A password is bytes in any encoding (RFC 4511, section 4.2), but `ldap3_proto` takes only UTF-8.
        set_last_field_value(&mut message, password);
        self.write(message).await?;
        let LdapOp::BindResponse(response) = self.receive().await? else {
            return Err(unexpected_response_error());
        };
        check_result(&response.res, &format!("could not bind as \"{name}\""))
    }

    /// Returns the name of the only entry that matches. References to other servers are not followed.
    pub(super) async fn find_one(
        &mut self,
        base: &str,
        scope: LdapSearchScope,
        filter: LdapFilter,
    ) -> Result<String> {
        let request = LdapSearchRequest {
            base: base.into(),
            scope,
            aliases: LdapDerefAliases::Never,
            sizelimit: 2,
            timelimit: 0,
            typesonly: false,
            filter,
            attrs: vec![NO_ATTRIBUTES_OID.into()],
        };
        self.send(LdapOp::SearchRequest(request)).await?;
        let mut found = None;
        loop {
            match self.receive().await? {
                LdapOp::SearchResultEntry(entry) if found.is_none() => found = Some(entry.dn),
                LdapOp::SearchResultEntry(_) => {
                    return Err(permission_denied_error("the user is not unique"));
                }
                LdapOp::SearchResultReference(_) => {}
                LdapOp::SearchResultDone(result) => {
                    check_result(&result, "could not search")?;
                    return found
                        .filter(|name| !name.is_empty())
                        .ok_or_else(|| permission_denied_error("the user does not exist"));
                }
                _ => return Err(unexpected_response_error()),
            }
        }
    }

    /// Ends the LDAP session, and then closes its TLS connection (RFC 4511, section 5.3).
    pub(super) async fn close(mut self) {
        if self.send(LdapOp::UnbindRequest).await.is_ok() {
            let _may_be_gone = self.stream.get_mut().shutdown().await;
        }
    }

    fn from_stream(stream: impl Stream + 'static) -> Client {
        Client { stream: FramedRead::new(Box::new(stream), LdapCodec::default()), last_message_id: 0 }
    }

    async fn send(&mut self, op: LdapOp) -> Result<()> {
        let message = self.build_message(op);
        self.write(message).await
    }

    fn build_message(&mut self, op: LdapOp) -> StructureTag {
        self.last_message_id += 1;
        LdapMsg { msgid: self.last_message_id, op, ctrl: Vec::new() }.into()
    }

    async fn write(&mut self, message: StructureTag) -> Result<()> {
        let mut bytes = bytes::BytesMut::new();
        ldap3_lber::write::encode_into(&mut bytes, message)?;
        self.stream.get_mut().write_all(&bytes).await?;
        self.stream.get_mut().flush().await
    }

    async fn receive(&mut self) -> Result<LdapOp> {
        let message = self.stream.next().await.ok_or(ErrorKind::UnexpectedEof)??;
        if message.msgid == self.last_message_id { Ok(message.op) } else { Err(unexpected_response_error()) }
    }
}

fn set_last_field_value(element: &mut StructureTag, value: &[u8]) {
    match &mut element.payload {
        PL::P(bytes) => *bytes = value.into(),
        PL::C(elements) => set_last_field_value(elements.last_mut().expect("a request has fields"), value),
    }
}

/// Builds the TLS connector. The CA certificates are read for each connection, so that renewed ones take effect
/// immediately.
fn tls_connector() -> Result<tokio_rustls::TlsConnector> {
    let authorities: Vec<_> = match std::env::var_os(CA_CERT_ENV_VAR) {
        Some(path) => CertificateDer::pem_file_iter(path)
            .and_then(Iterator::collect)
            .map_err(|error| Error::other(format!("{CA_CERT_ENV_VAR}: {error}")))?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    let mut roots = rustls::RootCertStore::empty();
    roots.add_parsable_certificates(authorities);
    let builder = rustls::ClientConfig::builder_with_provider(redoubt_crypto::tls_provider().into());
    let builder = builder.with_safe_default_protocol_versions().map_err(Error::other)?;
    Ok(Arc::new(builder.with_root_certificates(roots).with_no_client_auth()).into())
}

fn check_result(result: &LdapResult, failure: &str) -> Result<()> {
    let reason = || format!("{failure}: {:?} {}", result.code, result.message);
    match result.code {
        LdapResultCode::Success => Ok(()),
        LdapResultCode::Busy | LdapResultCode::Unavailable => Err(Error::other(reason())),
        _ => Err(permission_denied_error(&reason())),
    }
}

fn permission_denied_error(reason: &str) -> Error {
    Error::new(ErrorKind::PermissionDenied, reason)
}

fn unexpected_response_error() -> Error {
    Error::other("the server has sent an unexpected message")
}
