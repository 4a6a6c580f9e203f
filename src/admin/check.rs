//! `redoubt ctl check`: makes the writer or a standby verify indexes and constraints against the table rows.

use crate::cluster::RequestRecipient;
use crate::datadir::topology::Topology;
use crate::error::Result;
use crate::instance::checks::{CheckResponse, Request};
use crate::progress;
use redoubt_session::check::{self, Report};
use std::path::Path;
use std::time::Duration;

/// How long to wait for the server to report the check's progress.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the check and waits for its report. `dir` may be the data directory of any cluster member.
pub(crate) fn run(dir: &Path, request: check::Request) -> Result<Report> {
    Topology::detect(dir)?;
    let mut request = Request::Start(request);
    progress::with_progress("checking", |show| {
        loop {
            match RequestRecipient::Checker.request(dir, &request, Some(PROGRESS_TIMEOUT))? {
                CheckResponse::Running { id, done, total } => {
                    show(done, total.max(1));
                    request = Request::Poll { id };
                }
                CheckResponse::Ended(report) => return Ok(report),
            }
        }
    })
}
