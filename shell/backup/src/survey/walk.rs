//! Looks up everything that snapshots need. A folder or a manifest that several snapshots share is read once.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_backup_core::Result;
use rustic_core::repofile::BlobType;
use rustic_core::{DataId, Id, PackedId, TreeId};

use super::Survey;
use crate::layout;
use crate::repository::Indexed;

/// Depth below which folders count as lost. It protects the stack from a crafted snapshot.
const DEPTH_MAX: usize = 256;

/// The state of a folder with all its content. A later variant is worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum State {
    Complete,
    LacksChunks,
    LacksFolders,
}

pub(super) struct Walk<'a> {
    survey: &'a Survey<'a>,
    index: &'a Indexed,
    /// An index of packs that `index` does not offer.
    spare: Option<&'a Indexed>,
    spares_used: BTreeSet<Id>,
    seen: BTreeMap<TreeId, State>,
    intact_manifests: BTreeSet<DataId>,
}

impl<'a> Walk<'a> {
    pub(super) fn new(survey: &'a Survey<'a>, index: &'a Indexed, spare: Option<&'a Indexed>) -> Self {
        Self {
            survey,
            index,
            spare,
            spares_used: BTreeSet::new(),
            seen: BTreeMap::new(),
            intact_manifests: BTreeSet::new(),
        }
    }

    /// Returns the state of each root, and the spare packs that they need.
    pub(super) fn run(mut self, roots: &[TreeId]) -> Result<(Vec<State>, BTreeSet<Id>)> {
        let tick = self.survey.tick;
        let states =
            roots.iter().inspect(|_| tick()).map(|root| self.folder(*root, 0)).collect::<Result<_>>()?;
        Ok((states, self.spares_used))
    }

    fn folder(&mut self, id: TreeId, depth: usize) -> Result<State> {
        if let Some(state) = self.seen.get(&id) {
            return Ok(*state);
        }

        let Some((index, pack)) = self.locate(&id).filter(|_| depth < DEPTH_MAX) else {
            return Ok(State::LacksFolders);
        };
        let Some(tree) = self.survey.read_from(pack, || index.get_tree(&id))? else {
            return Ok(State::LacksFolders);
        };

        let mut state = State::Complete;
        for node in tree.nodes {
            if let Some(subtree) = node.subtree {
                state = state.max(self.folder(subtree, depth + 1)?);
            }
            for chunk in node.content.iter().flatten() {
                if !self.has_chunk(chunk, node.name == layout::MANIFEST)? {
                    state = state.max(State::LacksChunks);
                }
            }
        }

        self.seen.insert(id, state);
        Ok(state)
    }

    fn has_chunk(&mut self, id: &DataId, must_read: bool) -> Result<bool> {
        let Some((index, pack)) = self.locate(id) else { return Ok(false) };
        if !must_read || self.intact_manifests.contains(id) {
            return Ok(true);
        }
        let is_intact =
            self.survey.read_from(pack, || index.cat_blob(BlobType::Data, &id.to_hex()))?.is_some();
        self.intact_manifests.extend(is_intact.then_some(*id));
        Ok(is_intact)
    }

    fn locate(&mut self, id: &impl PackedId) -> Option<(&'a Indexed, Id)> {
        let find = |index: &'a Indexed| Some((index, *index.get_index_entry(id).ok()?.pack));
        find(self.index).or_else(|| find(self.spare?).inspect(|(_, pack)| _ = self.spares_used.insert(*pack)))
    }
}
