//! Making an origin's position durable. New objects come first, then the index that names them; then the old ones go.

use std::collections::BTreeSet;

use redoubt_page::PAGE_BYTES;

use super::Origin;
use crate::base::PART_PAGES;
use crate::error::Result;
use crate::moment::Time;
use crate::name::{Kind, Name};
use crate::parallel::ahead;

/// When a part has so many objects, its newest changes are joined.
const MAX_OBJECTS: usize = 16;
/// Changes of this size are applied: the part's images are no larger.
const MAX_CHANGES_BYTES: u64 = PART_PAGES * PAGE_BYTES as u64;

impl Origin {
    /// From now on it is opened at its present position. Pages can be read meanwhile.
    ///
    /// # Errors
    /// When the directory cannot be written, or an object is damaged. Nothing is lost then.
    pub fn save(&self) -> Result<()> {
        let index = self.checkpoint()?;
        let needed: BTreeSet<_> = self.state.lock().index.objects().chain([index]).collect();
        let is_needed =
            |name: &Name| needed.contains(name) || name.kind == Kind::Log && name.upto >= index.upto;
        let all = self.store.list_kinds(&[Kind::Index, Kind::Images, Kind::Changes, Kind::Log])?;
        self.store.delete(&all.names().copied().filter(|name| !is_needed(name)).collect::<Vec<_>>())
    }

    /// Saves, and deletes nothing. Returns the name of the index, whose `serial` is the time of the last commit or time mark.
    pub(super) fn checkpoint(&self) -> Result<Name> {
        let (mut index, lsn, changed) = {
            let state = self.state.lock();
            (state.index.clone(), state.lsn, state.unsaved.keys().copied().collect::<Vec<_>>())
        };
        let name = Name { kind: Kind::Index, after: lsn, upto: lsn, time: Time::now(), ..Name::default() };
        let save = |part: &u64| {
            let objects = index.parts.get(part).cloned().unwrap_or_default();
            Ok((*part, self.save_part(Name { part: *part, ..name }, objects)?))
        };
        let saved = ahead(&changed, save).collect::<Result<Vec<_>>>()?;
        index.parts.extend(saved);
        let name = Name {
            serial: index.last_commit_us.max(index.last_change_us).unwrap_or(0).max(0).cast_unsigned(),
            ..name
        };
        self.store.put_json(&name, &index)?;
        let mut state = self.state.lock();
        state.index = index;
        state.unsaved.clear();
        Ok(name)
    }

    /// Returns the part's objects from now on. The `serial` of a new one is the size of its content.
    fn save_part(&self, name: Name, mut objects: Vec<Name>) -> Result<Vec<Name>> {
        let (mut kind, mut content) = (Kind::Changes, self.state.lock().unsaved[&name.part].clone());
        let changes = objects.iter().filter(|object| object.kind == Kind::Changes);
        if changes.map(|object| object.serial).fold(content.len() as u64, u64::saturating_add)
            >= MAX_CHANGES_BYTES
        {
            let pages = self.assemble(name.part, &std::mem::take(&mut objects), &content)?;
            (kind, content) =
                (Kind::Images, pages.iter().map(|page| &page.bytes()[..]).collect::<Vec<_>>().concat());
        } else if objects.len() >= MAX_OBJECTS {
            let newer = objects.split_off(first_to_join(&objects));
            content = [self.get_all(&newer)?.concat(), content].concat();
        }
        let name = Name { kind, serial: content.len() as u64, ..name };
        self.store.put(&name, &content)?;
        objects.push(name);
        Ok(objects)
    }
}

/// Changes stay that are over a quarter of all later ones, so that a record is not written again at every join.
fn first_to_join(objects: &[Name]) -> usize {
    let later_bytes =
        |at: usize| objects[at + 1..].iter().map(|object| object.serial).fold(0, u64::saturating_add);
    let is_small =
        |at: &usize| objects[*at].kind == Kind::Changes && objects[*at].serial <= later_bytes(*at) / 4;
    (0..MAX_OBJECTS / 2).find(is_small).unwrap_or(MAX_OBJECTS / 2)
}
