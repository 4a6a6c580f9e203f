//! The versions of an extension, and the scripts that lead from one to another. Names of versions have no order.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// What the names of an extension's scripts say.
#[derive(Default)]
pub struct Versions {
    /// Those that have an installation script.
    installable: BTreeSet<String>,
    /// Every version, with those that one script updates it to.
    updates: BTreeMap<String, Vec<String>>,
}

impl Versions {
    /// Notes a script: `1.0`, or `1.0--1.1`.
    pub(super) fn add(&mut self, script: &str) {
        let reached = match Vec::from_iter(script.split("--"))[..] {
            [version] => {
                self.installable.insert(version.into());
                version
            }
            [from, to] => {
                self.updates.entry(from.into()).or_default().push(to.into());
                to
            }
            _ => return,
        };
        self.updates.entry(reached.into()).or_default();
    }

    /// All that a script names.
    pub fn all(&self) -> impl Iterator<Item = &str> {
        self.updates.keys().map(String::as_str)
    }

    /// The shortest path to each version that can be reached, with both ends. Of two last steps, that from the lesser
    /// name is taken, as in PostgreSQL.
    pub fn paths_from<'a>(&'a self, from: &'a str) -> BTreeMap<&'a str, Vec<&'a str>> {
        let (mut paths, mut frontier) = (BTreeMap::from([(from, vec![from])]), BTreeSet::from([from]));
        while !frontier.is_empty() {
            for version in std::mem::take(&mut frontier) {
                let path = paths[version].clone();
                for next in self.updates.get(version).into_iter().flatten().map(String::as_str) {
                    paths.entry(next).or_insert_with(|| {
                        frontier.insert(next);
                        [&path[..], &[next]].concat()
                    });
                }
            }
        }
        paths
    }

    /// The shortest path from a version that has an installation script.
    pub fn install_path(&self, to: &str) -> Option<Vec<&str>> {
        let paths = self.installable.iter().filter_map(|from| self.paths_from(from).remove(to));
        paths.min_by_key(|path| (path.len(), Reverse(path[0])))
    }
}
