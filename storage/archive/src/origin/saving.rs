//! Making an origin's position durable. New objects come first, then the index that names them; then the old ones go.

use std::collections::BTreeSet;

use redoubt_page::PAGE_BYTES;

use super::Origin;
use crate::base::PART_PAGES;
use crate::error::Result;
use crate::moment::Time;
use crate::name::{Kind, Name};
use crate::parallel::ahead;

/// When a part has so many objects, its changes are joined.
const MAX_OBJECTS: usize = 8;
/// Changes of this size are applied: the part's images are no larger.
const MAX_CHANGES_BYTES: usize = PART_PAGES as usize * PAGE_BYTES;

impl Origin {
    /// From now on it is opened at its present position. Pages can be read meanwhile.
    ///
    /// # Errors
    /// When the directory cannot be written, or an object is damaged. Nothing is lost then.
    pub fn save(&self) -> Result<()> {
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
        self.store.put_json(&name, &index)?;
        let needed: BTreeSet<_> = index.parts.values().flatten().copied().chain([name]).collect();
        {
            let mut state = self.state.lock();
            state.index = index;
            state.unsaved.clear();
        }
        let is_needed = |name: &Name| needed.contains(name) || name.kind == Kind::Log && name.upto >= lsn;
        let all = self.store.list_kinds(&[Kind::Index, Kind::Images, Kind::Changes, Kind::Log])?;
        self.store.delete(&all.names().copied().filter(|name| !is_needed(name)).collect::<Vec<_>>())
    }

    /// Returns the part's objects from now on.
    fn save_part(&self, name: Name, mut objects: Vec<Name>) -> Result<Vec<Name>> {
        let (mut kind, mut content) = (Kind::Changes, Vec::new());
        if objects.len() >= MAX_OBJECTS {
            for changes in objects.extract_if(.., |object| object.kind == Kind::Changes) {
                content.extend(self.store.get(&changes)?);
            }
        }
        content.extend_from_slice(&self.state.lock().unsaved[&name.part]);
        if content.len() >= MAX_CHANGES_BYTES {
            let pages = self.assemble(name.part, &std::mem::take(&mut objects), &content)?;
            (kind, content) =
                (Kind::Images, pages.iter().map(|page| &page.bytes()[..]).collect::<Vec<_>>().concat());
        }
        self.store.put(&Name { kind, ..name }, &content)?;
        objects.push(Name { kind, ..name });
        Ok(objects)
    }
}
