//! Validation of file names. A valid name cannot escape the storage's directory or refer to its internal files.

use std::io;

/// Checks that a file name follows the rules described at [`crate::Storage`].
pub fn check_name(name: &str) -> io::Result<()> {
    let sound = |component: &str| {
        !component.is_empty()
            && !component.starts_with('.')
            && component.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
    };
    if name.len() <= 200 && name.split('/').all(sound) {
        return Ok(());
    }
    Err(io::Error::new(io::ErrorKind::InvalidInput, format!("not a storage file name: {name:?}")))
}

#[cfg(test)]
mod tests {
    use super::check_name;

    #[test]
    fn only_valid_names_are_accepted() {
        let check = |name: &str, expected: bool| assert_eq!(check_name(name).is_ok(), expected, "{name:?}");
        check("log", true);
        check("node-1/segment_2.pages", true);
        check("a..b", true);
        check("", false);
        check("/etc/passwd", false);
        check("a//b", false);
        check("a/../b", false);
        check(".reserve", false);
        check("a/", false);
        check("a b", false);
        check("a\0", false);
        check("sch\u{f6}n", false);
        check(&"x".repeat(201), false);
    }
}
