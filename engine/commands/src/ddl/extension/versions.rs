//! The versions of an extension and the update scripts between them. Version names are not ordered.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The version graph of an extension, derived from the names of its scripts.
#[derive(Default)]
pub struct VersionGraph {
    /// The versions that have an installation script.
    installable: BTreeSet<String>,
    /// Maps every version to the versions that a single script updates it to.
    updates: BTreeMap<String, Vec<String>>,
}

impl VersionGraph {
    /// Records a script by the version part of its name: `1.0` or `1.0--1.1`.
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

    /// Returns every version named by a script.
    pub fn all(&self) -> impl Iterator<Item = &str> {
        self.updates.keys().map(String::as_str)
    }

    /// Returns the shortest update path, including both ends, to each version reachable from `from`. As in PostgreSQL,
    /// a tie goes to the path whose last step starts from the name that sorts first.
    pub fn update_paths_from<'a>(&'a self, from: &'a str) -> BTreeMap<&'a str, Vec<&'a str>> {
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

    /// Returns the shortest path to `to` from a version that has an installation script.
    pub fn install_path(&self, to: &str) -> Option<Vec<&str>> {
        let paths = self.installable.iter().filter_map(|from| self.update_paths_from(from).remove(to));
        paths.min_by_key(|path| (path.len(), Reverse(path[0])))
    }
}
