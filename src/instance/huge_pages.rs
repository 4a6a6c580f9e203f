//! Applies the setting `huge_pages`, and sets `huge_pages_status`.

use crate::program::memory_ulimits;
use redoubt_functions::memory::enable_huge_pages;
use redoubt_session::settings::{Parameter, Settings};
use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};

/// The file that lists the kernel's policies for transparent huge pages, with the current one in brackets.
const KERNEL_POLICY_PATH: &str = "/sys/kernel/mm/transparent_hugepage/enabled";

/// `on` requests huge pages for the buffer pool, and `off` forbids them for the whole process. With `try`, the kernel's
/// policy decides.
pub(super) fn apply(settings: &mut Settings) {
    let policy = std::fs::read_to_string(KERNEL_POLICY_PATH).unwrap_or_default();
    let setting = settings.text(Parameter::HugePages);
    // The prohibition survives `exec`, so `on` lifts that of an earlier run.
    if setting != "try"
        && let Err(error) = disable_transparent_huge_pages(setting == "off")
    {
        tracing::warn!(%error, "could not apply huge_pages");
    }
    // Under these limits jemalloc maps memory in pieces that are smaller than a huge page.
    let is_allowed = memory_ulimits() == [None; 2] && transparent_huge_pages_are_disabled() == Ok(false);
    let is_used = is_allowed && uses_huge_pages(setting, &policy);
    match (setting, is_used) {
        ("on", true) => enable_huge_pages(),
        ("on", false) => tracing::warn!(
            "huge_pages is on, but the kernel's policy or ulimit -d or -v prevents transparent huge pages"
        ),
        _ => {}
    }
    settings.set_internal(Parameter::HugePagesStatus, if is_used { "on" } else { "off" });
}

fn uses_huge_pages(setting: &str, kernel_policy: &str) -> bool {
    (setting != "off" && kernel_policy.contains("[always]"))
        || (setting == "on" && kernel_policy.contains("[madvise]"))
}

#[cfg(test)]
mod tests {
    use super::uses_huge_pages;

    #[test]
    fn the_status_follows_the_setting_and_the_kernel_policy() {
        for (policy, expected) in [
            ("[always] madvise never", [true, true, false]),
            ("always [madvise] never", [true, false, false]),
            ("always madvise [never]", [false; 3]),
            ("", [false; 3]),
        ] {
            assert_eq!(
                ["on", "try", "off"].map(|setting| uses_huge_pages(setting, policy)),
                expected,
                "{policy}"
            );
        }
    }
}
