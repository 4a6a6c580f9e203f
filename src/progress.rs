//! A bar on standard error for what takes time, when that is a terminal.

use std::io::{IsTerminal, Write, stderr};

const WIDTH: usize = 40;

/// Runs `work`, which tells how much of how much it has done.
pub(crate) fn show<T>(label: &str, work: impl FnOnce(&mut dyn FnMut(u64, u64)) -> T) -> T {
    let (is_terminal, mut shown) = (stderr().is_terminal(), None);
    let result = work(&mut |done, total| {
        let percent = (done.min(total) * 100 / total.max(1)) as usize;
        if is_terminal && shown.replace(percent) != Some(percent) {
            let _gone =
                write!(stderr(), "\r{label} [{:<WIDTH$}] {percent}%", "#".repeat(percent * WIDTH / 100));
        }
    });
    if shown.is_some() {
        let _gone = write!(stderr(), "\r\x1b[K");
    }
    result
}
