//! Applies the setting `huge_pages`, and sets `huge_pages_status`.

use redoubt_functions::memory::set_heap_uses_huge_pages;
use redoubt_session::settings::{Parameter, Settings};

/// The file that lists the kernel's policies for transparent huge pages, with the current one in brackets.
const KERNEL_POLICY_PATH: &str = "/sys/kernel/mm/transparent_hugepage/enabled";

/// With `on` or `off`, advises the kernel about the heap. With `try`, the kernel's policy decides.
pub(super) fn apply(settings: &mut Settings) {
    let policy = std::fs::read_to_string(KERNEL_POLICY_PATH).unwrap_or_default();
    let setting = settings.text(Parameter::HugePages);
    let is_used = uses_huge_pages(setting, &policy);
    if setting != "try" {
        set_heap_uses_huge_pages(setting == "on");
    }
    if setting == "on" && !is_used {
        tracing::warn!("huge_pages is on, but the kernel does not provide transparent huge pages");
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
