//! The rights of a caller: a role in the whole cluster, and roles on the VMs of single tags (docs/design/security.md#roles-on-a-tag).

use crate::Role;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;

/// The sum of a caller's roles. The default allows nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rights {
    cluster: Option<Role>,
    /// The role for each tag. Only roles above `cluster` are stored, so that equal rights compare equal.
    tags: BTreeMap<String, Role>,
}

impl Rights {
    /// Returns the role that applies to the whole cluster.
    pub fn cluster_role(&self) -> Option<Role> {
        self.cluster
    }

    /// Returns the tags on whose VMs the caller has a higher role than in the rest of the cluster.
    pub fn tags(&self) -> &BTreeMap<String, Role> {
        &self.tags
    }

    /// Returns the highest role on anything, or `None` if these rights allow nothing.
    pub fn highest(&self) -> Option<Role> {
        self.tags.values().copied().max().or(self.cluster)
    }

    /// Returns the role on a VM with these tags.
    pub fn role_on(&self, tags: &BTreeSet<String>) -> Option<Role> {
        tags.iter().filter_map(|tag| self.tags.get(tag).copied()).max().or(self.cluster)
    }

    /// Returns true if these rights allow everything that `other` allows.
    pub fn includes(&self, other: &Self) -> bool {
        self.cluster >= other.cluster
            && other
                .tags
                .iter()
                .all(|(tag, role)| self.tags.get(tag).copied().or(self.cluster) >= Some(*role))
    }
}

impl From<Role> for Rights {
    fn from(role: Role) -> Self {
        Self { cluster: Some(role), tags: BTreeMap::new() }
    }
}

/// Combines roles into rights. A role without a tag applies to the whole cluster.
impl FromIterator<(Role, Option<String>)> for Rights {
    fn from_iter<I: IntoIterator<Item = (Role, Option<String>)>>(roles: I) -> Self {
        let mut cluster = None;
        let mut tags = BTreeMap::new();
        for (role, tag) in roles {
            let known = match tag {
                Some(tag) => tags.entry(tag).or_insert(role),
                None => cluster.get_or_insert(role),
            };
            *known = role.max(*known);
        }
        tags.retain(|_, role| Some(*role) > cluster);
        Self { cluster, tags }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Role::{Admin, Operator, Viewer};

    fn rights(roles: &[(Role, Option<&str>)]) -> Rights {
        roles.iter().map(|(role, tag)| (*role, tag.map(String::from))).collect()
    }

    #[test]
    fn the_highest_role_among_the_tags_of_a_vm_holds() {
        let on =
            |rights: &Rights, tags: &[&str]| rights.role_on(&tags.iter().map(|it| (*it).into()).collect());
        let limited = rights(&[(Admin, Some("lab")), (Viewer, Some("lab")), (Viewer, Some("office"))]);
        assert_eq!(
            (on(&limited, &["lab", "office"]), on(&limited, &["office"])),
            (Some(Admin), Some(Viewer))
        );
        assert_eq!((on(&limited, &["shop"]), on(&limited, &[]), limited.cluster_role()), (None, None, None));
        let mixed = rights(&[(Viewer, Some("office")), (Operator, None), (Admin, Some("lab"))]);
        assert_eq!((on(&mixed, &["office"]), on(&mixed, &["lab"])), (Some(Operator), Some(Admin)));
    }

    #[test]
    fn a_role_on_a_tag_includes_no_role_elsewhere() {
        let lab = rights(&[(Admin, Some("lab"))]);
        assert!(Rights::from(Admin).includes(&lab) && lab.includes(&rights(&[(Viewer, Some("lab"))])));
        assert!(!Rights::from(Operator).includes(&lab) && !lab.includes(&Viewer.into()));
        assert!(!lab.includes(&rights(&[(Viewer, Some("office"))])));
    }
}
