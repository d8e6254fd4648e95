//! Describes the users and grants of a cluster, and plans their restore.
//!
//! A forged or old description lets nobody in. Users are restored with their roles, but without passwords. A login
//! provider's grants are restored only while it has no client secret.

use super::plan::Planner;
use super::some_names;
use holdfast_cluster::{
    AccessCommand, Command, Creator, Grant, Grantee, NewCredential, People, PeopleCommand, Role, User,
};
use holdfast_host::unix_seconds;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct DescribedPeople {
    /// The roles of each local user, each with its tag.
    users: BTreeMap<String, Vec<(Role, Option<String>)>>,
    provider_grants: Vec<Grant>,
    requires_totp: bool,
}

/// Returns the command that restores a credential. Its creator at the site is no person of this cluster.
pub(super) fn restore(planner: &Planner<'_>, new: NewCredential) -> Command {
    new.command(planner.map.format, Creator::named("site restore", unix_seconds()))
}

impl DescribedPeople {
    pub fn of(people: &People) -> Self {
        let People { users, grants, last_user: _, last_grant: _, requires_totp } = people;
        let users = users.values().map(|user| {
            let User { id, name, created: _, password: _, totp: _, generation: _, spared_session: _ } =
                &**user;
            let roles = grants.values().filter(|it| it.grantee == Grantee::User(*id));
            (name.clone(), roles.map(|it| (it.role, it.tag.clone())).collect())
        });
        let provided = grants.values().filter(|it| it.grantee.provider().is_some());
        Self {
            users: users.collect(),
            provider_grants: provided.map(|it| Grant::clone(it)).collect(),
            requires_totp: *requires_totp,
        }
    }

    /// Plans to require a second factor if the site did. A description never lifts that demand.
    fn plan_login_policy(&self, planner: &mut Planner<'_>) {
        if !self.requires_totp || planner.map.people.requires_totp {
            return;
        }
        let require = Command::Access(AccessCommand::People(PeopleCommand::RequireTotp(true)));
        planner.set_once("the required second factor".into(), require);
    }

    /// Plans to add the site's users, and the roles that it granted through login providers. Existing users stay as they
    /// are.
    pub fn plan(&self, planner: &mut Planner<'_>) {
        self.plan_login_policy(planner);

        let mut added = Vec::new();
        for (name, roles) in self.users.clone() {
            if planner.map.api_tokens.contains_key(&name) {
                planner.warn(format!("User {name} is left out, because an API token has that name here."));
            } else if let Some(user) = planner.map.people.user_named(&name) {
                if planner.map.people.rights_of(&user.person(), Role::Admin) != roles.into_iter().collect() {
                    planner.warn_of(
                        &name,
                        "These users keep the roles that they have here, but had others at the site",
                    );
                }
            } else {
                let add = restore(planner, NewCredential::User { name: name.clone(), password: None, roles });
                if planner.set_once(format!("user {name}"), add) {
                    added.push(name);
                }
            }
        }

        if !added.is_empty() {
            planner.warn(format!(
                "Backups have no passwords or second factors. Give these users new passwords with `holdfast user set`: {}.",
                some_names(&added)
            ));
        }

        // Add a missing grant only while its provider has no client secret, and so lets nobody log in.
        for grant in &self.provider_grants {
            let map = &planner.map;
            let what = planner.map.people.describe(grant);
            let Some(provider) = grant.grantee.provider().and_then(|name| map.login_providers.get(name))
            else {
                continue;
            };
            if map.people.grant_like(grant).is_some() {
                continue;
            }

            if provider.client_secret.is_none() {
                _ = planner.set_once(what, restore(planner, NewCredential::Grant(grant.clone())));
            } else {
                planner.warn(format!(
            "The site had {what}. The provider is in use here, so grant that yourself with `holdfast grant add`."
            ));
            }
        }
    }
}
