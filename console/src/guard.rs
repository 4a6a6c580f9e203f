//! What keeps other sites out. `pg_hba.conf` may trust this machine, and with it every page that its browser shows.

use axum::Extension;
use axum::extract::Request;
use axum::http::{Method, StatusCode, header, uri::Authority};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use redoubt_wire::Visitor;
use std::net::IpAddr;

/// Nothing from other hosts, no inline code, no frames, and no way from a string to markup.
const POLICY: &str = "default-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
                      require-trusted-types-for 'script'";

pub(crate) async fn guard(Extension(visitor): Extension<Visitor>, request: Request, next: Next) -> Response {
    let headers = [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    match check(&visitor, &request) {
        Ok(()) => (headers, next.run(request).await).into_response(),
        Err(reason) => (StatusCode::FORBIDDEN, headers, reason).into_response(),
    }
}

fn check(visitor: &Visitor, request: &Request) -> Result<(), &'static str> {
    if !visitor.origin.is_private() {
        return Err("from other machines the console needs https, and ssl = on");
    }
    let value = |name| request.headers().get(name)?.to_str().ok();
    let host: Authority = value(header::HOST).and_then(|host| host.parse().ok()).ok_or("Host is missing")?;
    // Anybody can point a name at this machine. Under TLS the browser has checked the name against the certificate.
    let is_literal =
        host.host() == "localhost" || host.host().trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    if !is_literal && !visitor.is_encrypted() {
        return Err("without https, Host must be localhost or an IP address");
    }
    let own = format!("{}://{host}", if visitor.is_encrypted() { "https" } else { "http" });
    let is_own = value(header::ORIGIN).map_or(request.method() == Method::GET, |origin| origin == own);
    if is_own { Ok(()) } else { Err("Origin must be the console's own") }
}
