//! Aurora's Data API: SQL in signed HTTP requests. `docs/replication.md` describes it for users.
//!
//! A request is verified (`signature`), parsed (`call`), and passed to a session's thread (`sessions`), which lives for
//! one call or one transaction. `results` encodes the rows.

mod call;
mod fault;
mod results;
mod sessions;
mod signature;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::CONTENT_LENGTH;
use axum::{Extension, Json, Router, routing::post};
use call::ApiRequest;
use fault::{ApiError, ApiErrorKind};
use http_body_util::BodyExt;
use redoubt_wire::{ClientInfo, ConnectionHost};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sessions::{ApiSessions, Caller};
use signature::Signature;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// The complete HTTP response sent to callers while there is no writer.
pub const UNAVAILABLE_RESPONSE: &str = "HTTP/1.1 504 Gateway Timeout\r\nx-amzn-errortype: DatabaseUnavailableException\r\n\
                               connection: close\r\ncontent-length: 2\r\n\r\n{}";

const MAX_REQUEST_BYTES: usize = 4 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// The role and secret that belong to an access key ID.
#[derive(Serialize, Deserialize)]
pub struct AccessKey {
    /// The role that statements run as.
    pub role: String,
    /// The role's OID. It is recorded before the role is dropped or renamed, so that the key does not pass to the next
    /// role of that name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role_oid: Option<u32>,
    /// The secret that requests are signed with.
    pub secret: String,
}

type FindAccessKeyFn = dyn Fn(&str) -> Result<Option<AccessKey>, String> + Send + Sync;

#[derive(Clone)]
struct Api {
    sessions: Arc<ApiSessions>,
    find_access_key: Arc<FindAccessKeyFn>,
}

/// Returns the HTTP routes of the five operations. `find_key` looks up an access key ID, and may block.
pub fn routes(
    host: ConnectionHost,
    find_key: impl Fn(&str) -> Result<Option<AccessKey>, String> + Send + Sync + 'static,
) -> Router {
    Router::new()
        .route("/{operation}", post(handle_request))
        .with_state(Api { sessions: ApiSessions::new(host), find_access_key: Arc::new(find_key) })
}

async fn handle_request(
    State(api): State<Api>,
    Extension(visitor): Extension<ClientInfo>,
    request: Request,
) -> Result<Json<Value>, ApiError> {
    let (head, mut body) = request.into_parts();
    let verified = api.authenticate_and_parse(&head, &mut body, visitor).await;
    if verified.is_err() {
        // Drain the body. Otherwise a client that is still sending would see a connection reset instead of the error.
        tokio::spawn(timeout(BODY_TIMEOUT, async move { while let Some(Ok(_)) = body.frame().await {} }));
    }
    let (caller, call) = verified?;
    let sessions = &api.sessions;
    Ok(Json(match head.uri.path() {
        "/BeginTransaction" => json!({ "transactionId": sessions.begin_transaction(caller, &call).await? }),
        "/CommitTransaction" => sessions
            .end_transaction(&caller, &call, "COMMIT")
            .await
            .map(|()| json!({ "transactionStatus": "Transaction Committed" }))?,
        "/RollbackTransaction" => sessions
            .end_transaction(&caller, &call, "ROLLBACK")
            .await
            .map(|()| json!({ "transactionStatus": "Rollback Complete" }))?,
        "/Execute" => {
            let statement = call.rewrite_named_parameters()?;
            let parameters = statement.bind(&call.parameters)?;
            let session = sessions.session_for_call(caller, &call).await?;
            session
                .run(call.continue_after_timeout, move |direct, _| {
                    results::execute(direct, &call, &statement.sql, &parameters)
                })
                .await?
        }
        "/BatchExecute" => {
            let statement = call.rewrite_named_parameters()?;
            let sets: Vec<_> =
                call.parameter_sets.iter().map(|set| statement.bind(set)).collect::<Result<_, _>>()?;
            let session = sessions.session_for_call(caller, &call).await?;
            session
                .run(false, move |direct, deadline| {
                    results::execute_batch(direct, &statement.sql, &sets, deadline)
                })
                .await?
        }
        other => return Err(ApiErrorKind::NotFound.with_message(format!("there is no operation {other}"))),
    }))
}

impl Api {
    async fn authenticate_and_parse(
        &self,
        head: &axum::http::request::Parts,
        body: &mut Body,
        client_info: ClientInfo,
    ) -> Result<(Caller, ApiRequest), ApiError> {
        let too_large = || ApiErrorKind::BadRequest.with_message("the request is larger than 4 MiB");
        if head.headers.get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok())
            > Some(MAX_REQUEST_BYTES)
        {
            return Err(too_large());
        }
        let signature = Signature::parse(head)?;
        let (find_key, id) = (self.find_access_key.clone(), signature.key_id.to_owned());
        let key = tokio::task::spawn_blocking(move || find_key(&id))
            .await
            .map_err(ApiError::internal)?
            .map_err(ApiError::internal)?;
        let key = key
            .ok_or_else(|| ApiErrorKind::UnrecognizedClient.with_message("the access key does not exist"))?;
        let read =
            timeout(BODY_TIMEOUT, http_body_util::Limited::new(body, MAX_REQUEST_BYTES).collect()).await;
        let bytes = read
            .map_err(|_| ApiErrorKind::BadRequest.with_message("the request did not arrive in time"))?
            .map_err(|_| too_large())?
            .to_bytes();
        signature.check(&key.secret, head, &bytes)?;
        Ok((Caller { client_info, role: key.role, role_oid: key.role_oid }, ApiRequest::parse(&bytes)?))
    }
}
