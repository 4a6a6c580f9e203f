//! Protection against cross-site requests. `pg_hba.conf` may trust local connections. Without this protection, every
//! web page open in a local browser would be trusted too.

use axum::Extension;
use axum::extract::Request;
use axum::http::{Method, StatusCode, header, uri::Authority};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use redoubt_wire::ClientInfo;
use std::net::IpAddr;

/// The Content Security Policy. It forbids resources from other hosts, inline code, framing, and turning strings into
/// markup.
const SECURITY_POLICY_HEADER: &str = "default-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
                      require-trusted-types-for 'script'";

pub(crate) async fn reject_cross_site_requests(
    Extension(visitor): Extension<ClientInfo>,
    request: Request,
    next: Next,
) -> Response {
    let headers = [
        (header::CONTENT_SECURITY_POLICY, SECURITY_POLICY_HEADER),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    match check_host_and_origin(&visitor, &request) {
        Ok(()) => (headers, next.run(request).await).into_response(),
        Err(reason) => (StatusCode::FORBIDDEN, headers, reason).into_response(),
    }
}

fn check_host_and_origin(visitor: &ClientInfo, request: &Request) -> Result<(), &'static str> {
    if !visitor.source.is_safe_from_eavesdropping() {
        return Err("from other machines the console needs https, and ssl = on");
    }
    let value = |name| request.headers().get(name)?.to_str().ok();
    let host: Authority = value(header::HOST).and_then(|host| host.parse().ok()).ok_or("Host is missing")?;
    // Anyone can make a DNS name resolve to this machine (DNS rebinding). With TLS, the browser has checked the name
    // against the certificate.
    let is_literal =
        host.host() == "localhost" || host.host().trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    if !is_literal && !visitor.is_encrypted() {
        return Err("without https, Host must be localhost or an IP address");
    }
    let own = format!("{}://{host}", if visitor.is_encrypted() { "https" } else { "http" });
    let is_own = value(header::ORIGIN).map_or(request.method() == Method::GET, |origin| origin == own);
    if is_own { Ok(()) } else { Err("Origin must be the console's own") }
}
