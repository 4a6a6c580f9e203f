//! Who is the writer and who may follow it, as etcd has it; and what each machine does about that. No I/O.

use crate::cluster::MAX_INSTANCES;
use crate::error::Result;
use redoubt_session::cluster::{Member, Role};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// One key, changed by compare-and-set. Instances are named by their runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Roles {
    pub(super) writer: Option<u64>,
    /// Its machine has seen its process end, after it had become the writer in full.
    pub(super) has_ended: bool,
    /// An earlier writer may still run, so this one waits for the read lease.
    pub(super) must_wait: bool,
    /// The instance that the writer is to step down for.
    pub(super) successor: Option<u16>,
    /// Those whose floors every writer keeps. Who is taken off has to start again.
    pub(super) readers: Vec<u64>,
}

/// An instance's key, which lasts while its machine renews its lease.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Presence {
    pub(super) member: Member,
    /// Where its machine's router listens for the others.
    pub(super) router: SocketAddr,
}

#[derive(Clone, Debug, Default)]
pub(super) struct View {
    pub(super) roles: Roles,
    pub(super) present: Vec<Presence>,
}

/// What a machine knows of its own instance.
#[derive(Clone, Debug, Default)]
pub(super) struct Own {
    pub(super) run: u64,
    /// The roles have named it, as the writer or as a reader.
    pub(super) was_named: bool,
    /// Readers that it has given up as the writer.
    pub(super) evicted: Vec<u64>,
}

impl Roles {
    pub(super) fn names(&self, run: u64) -> bool {
        self.writer == Some(run) || self.readers.contains(&run)
    }
}

impl View {
    pub(super) fn writer(&self) -> Option<&Presence> {
        self.present.iter().find(|found| Some(found.member.run) == self.roles.writer && !self.roles.has_ended)
    }

    /// Those that take clients.
    pub(super) fn serving(&self) -> impl Iterator<Item = &Presence> {
        let Roles { writer, has_ended, successor, readers, .. } = &self.roles;
        self.present.iter().filter(move |Presence { member, .. }| match member.role {
            Role::Starting => false,
            Role::Reader => readers.contains(&member.run),
            Role::Writer => *writer == Some(member.run) && !has_ended && successor.is_none(),
        })
    }

    /// The chosen successor, else a reader, else one that has no cache yet.
    pub(super) fn next_writer(&self) -> Option<&Member> {
        let members = self
            .present
            .iter()
            .map(|found| &found.member)
            .filter(|member| Some(member.run) != self.roles.writer);
        members
            .filter(|member| member.role == Role::Starting || self.roles.readers.contains(&member.run))
            .min_by_key(|member| {
                (Some(member.id) != self.roles.successor, member.role != Role::Reader, member.id)
            })
    }

    /// The reader that a switchover goes to.
    pub(super) fn successor(&self, to: Option<u16>) -> Result<&Member> {
        let to = to.or(self.next_writer().map(|next| next.id)).ok_or("there is no reader to fail over to")?;
        let mut serving = self.serving().map(|found| &found.member);
        let reader = serving.find(|member| member.id == to && member.role == Role::Reader);
        reader.ok_or(format!("instance-{to} is not a running reader").into())
    }

    /// The roles as the machine of `own` wants them.
    pub(super) fn wish(&self, own: &Own) -> Roles {
        let mut roles = self.roles.clone();
        if own.was_named && !roles.names(own.run) {
            return roles;
        }
        if roles.writer == Some(own.run) {
            roles.readers.retain(|reader| !own.evicted.contains(reader));
        } else if self.writer().is_some() {
            let has_room = roles.readers.len() + 1 < MAX_INSTANCES.into();
            roles.readers.extend(Some(own.run).filter(|run| has_room && !self.roles.names(*run)));
        } else if self.next_writer().is_some_and(|next| next.run == own.run) {
            roles
                .readers
                .retain(|run| *run != own.run && self.present.iter().any(|found| found.member.run == *run));
            let must_wait = roles.writer.is_some() && !roles.has_ended;
            roles = Roles { writer: Some(own.run), must_wait, readers: roles.readers, ..Roles::default() };
        }
        roles
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn roles(writer: u64, readers: &[u64]) -> Roles {
        Roles { writer: Some(writer), readers: readers.into(), ..Roles::default() }
    }

    #[test]
    fn what_a_machine_wishes() {
        let check = |roles: Roles, present: &[u16], (run, was_named), expect: Roles| {
            let member = |id: u16| Member { id, run: id.into(), ..Member::default() };
            let present = present
                .iter()
                .map(|id| Presence { member: member(*id), router: ([0; 4], 0).into() })
                .collect();
            assert_eq!(View { roles, present }.wish(&Own { run, was_named, evicted: vec![3] }), expect);
        };
        let waiting = |roles| Roles { must_wait: true, ..roles };
        check(Roles::default(), &[1, 2], (1, false), roles(1, &[]));
        check(Roles::default(), &[1, 2], (2, false), Roles::default());
        check(roles(1, &[]), &[1, 2], (2, false), roles(1, &[2]));
        check(roles(1, &[2, 3]), &[1, 2, 3], (1, true), roles(1, &[2]));
        check(roles(1, &[2, 3, 4]), &[2, 3], (2, true), waiting(roles(2, &[3])));
        check(
            Roles { has_ended: true, successor: Some(3), ..roles(1, &[2, 3]) },
            &[1, 2, 3],
            (3, true),
            roles(3, &[2]),
        );
        // One that was given up neither follows nor leads.
        check(roles(1, &[]), &[1, 2], (2, true), roles(1, &[]));
        check(roles(1, &[]), &[2], (2, true), roles(1, &[]));
    }
}
