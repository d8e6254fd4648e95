//! Tests for the creators of credentials, and for what happens when a creator leaves.

use super::*;
use holdfast_cluster::{Grant, Role};
use holdfast_types::KeyHash;

const NOW: UnixSeconds = UnixSeconds(5);
const HERS: TokenHash = TokenHash([1; 32]);
const ROOTS: TokenHash = TokenHash([2; 32]);
const SCRIPT: TokenHash = TokenHash([3; 32]);

fn root() -> Creator {
    Creator::named("local-admin", NOW)
}

fn by(person: Person) -> Creator {
    Creator { actor: person.actor(), person: Some(person), ..root() }
}

fn by_script() -> Creator {
    Creator { token: Some(SCRIPT), ..Creator::named("script", NOW) }
}

fn local(map: &ClusterMap, name: &str) -> Person {
    map.people.user_named(name).unwrap().person()
}

fn issue(map: &mut ClusterMap, creator: &Creator, new: NewCredential) {
    ok(map, new.command(map.format, creator.clone()));
}

fn join_token(hash: TokenHash) -> NewCredential {
    NewCredential::JoinToken { hash, expires: UnixSeconds(100) }
}

fn script() -> NewCredential {
    let name = "script".into();
    let token = ApiToken {
        name,
        hash: SCRIPT,
        role: Role::Admin,
        tag: None,
        created: NOW,
        expires: None,
        used: None,
    };
    NewCredential::ApiToken(token.into())
}

fn admin(name: &str) -> NewCredential {
    let roles = vec![(Role::Admin, None), (Role::Admin, Some("lab".into()))];
    NewCredential::User { name: name.into(), password: Some(PasswordHash("hash".into())), roles }
}

fn provider(name: &str) -> NewCredential {
    NewCredential::LoginProvider(LoginProvider { name: name.into(), ..Default::default() }.into())
}

fn group_grant(group: &str) -> NewCredential {
    let grantee = Grantee::ProviderGroup { provider: "corp".into(), group: group.into() };
    NewCredential::Grant(Grant { grantee, role: Role::Admin, tag: None, created: NOW })
}

fn people(command: PeopleCommand) -> AccessCommand {
    AccessCommand::People(command)
}

fn orphans(map: &ClusterMap) -> Vec<Credential> {
    // The helper `cluster` records no creator for its host.
    map.credentials().filter(|it| map.is_orphaned(it) && *it != Credential::Host(HostId(1))).collect()
}

fn remove(map: &mut ClusterMap, name: &str) {
    ok(map, Command::Access(people(PeopleCommand::RemoveUser { name: name.into() })));
}

fn adopt(map: &mut ClusterMap, adopter: &Creator, credential: &Credential) -> bool {
    let command = adopter.clone().adopt(map, credential.clone());
    run(map, command).is_ok()
}

fn change_password(map: &mut ClusterMap, name: &str) {
    let password = Some(PasswordHash("own".into()));
    let change = PeopleCommand::ResetUser { user: local(map, name), password, remove_totp: false };
    ok(map, Command::Access(people(change)));
}

fn reset(map: &ClusterMap, name: &str) -> NewCredential {
    NewCredential::Password {
        user: local(map, name),
        password: PasswordHash("reset".into()),
        remove_totp: true,
    }
}

fn join(map: &mut ClusterMap, hash: TokenHash) -> KeyHash {
    let host = new_host("laptop", 2);
    let key = host.key;
    ok(map, Command::Host(HostCommand::Join { hash, now: NOW, host, is_tie_breaker: false }));
    key
}

fn member_of(group: &str) -> Creator {
    let groups = [group.into()].into();
    by(Person::Provided { provider: "corp".into(), subject: "7".into(), user: "eve".into(), groups })
}

/// Returns a cluster with the admin alice (grants 1 and 2), the admins of the group `it` at `corp` (grant 3), and a
/// join token of root.
fn site(format: Format) -> ClusterMap {
    let mut map = ClusterMap { format, ..cluster(1) };
    for new in [admin("alice"), provider("corp"), group_grant("it"), join_token(ROOTS)] {
        issue(&mut map, &root(), new);
    }
    map
}

#[test]
fn a_join_token_ends_with_every_loss_of_its_creators_access() {
    let mut site = site(Format::KNOWN);
    issue(&mut site, &root(), script());
    let alice = by(local(&site, "alice"));
    let eve = member_of("it");
    let reset = PeopleCommand::ResetUser { user: local(&site, "alice"), password: None, remove_totp: true };

    for (creator, change, ends) in [
        (&alice, people(PeopleCommand::RemoveUser { name: "alice".into() }), true),
        (&alice, people(PeopleCommand::RemoveGrant(GrantId(1))), true),
        (&alice, people(PeopleCommand::RemoveGrant(GrantId(2))), false),
        (&alice, people(reset), true),
        (&eve, people(PeopleCommand::RemoveGrant(GrantId(3))), true),
        (&eve, AccessCommand::RemoveLoginProvider { name: "corp".into() }, true),
        (&eve, people(PeopleCommand::RemoveUser { name: "alice".into() }), false),
        (&by_script(), AccessCommand::DeleteApiToken { name: "script".into() }, true),
    ] {
        let mut map = site.clone();
        issue(&mut map, creator, join_token(HERS));
        ok(&mut map, Command::Access(change.clone()));
        assert_eq!(map.check_join_token(HERS, NOW, None).is_err(), ends, "{change:?}");
        assert_eq!(map.check_join_token(ROOTS, NOW, None), Ok(()), "{change:?}");

        // A request that was under way creates nothing either.
        let late = run(&mut map, admin("late").command(Format::KNOWN, creator.clone()));
        assert_eq!(late.is_err(), ends, "{change:?}");
    }
}

#[test]
fn all_that_a_removed_admin_has_created_is_orphaned_even_if_she_used_a_token() {
    let mut map = site(Format::KNOWN);
    issue(&mut map, &root(), admin("bob"));
    let alice = by(local(&map, "alice"));
    let chap =
        NewCredential::Chap { chap: Chap { user: "u".into(), secret: "s".repeat(12) }, disconnect: false };
    for new in [script(), reset(&map, "bob"), provider("hers"), chap, join_token(HERS), group_grant("it")] {
        issue(&mut map, &alice, new);
    }
    issue(&mut map, &by_script(), admin("carol"));
    join(&mut map, HERS);

    // A new password of her own does not orphan anything.
    change_password(&mut map, "alice");
    assert_eq!(orphans(&map), []);

    // A namesake adopts nothing. The grant of the group `it` existed, so it keeps its creator.
    remove(&mut map, "alice");
    issue(&mut map, &root(), admin("alice"));
    let bobs_password = Credential::Password(UserId(2));
    let expected = [
        Credential::ApiToken("script".into()),
        Credential::User(UserId(3)),
        bobs_password.clone(),
        Credential::Grant(GrantId(6)),
        Credential::Grant(GrantId(7)),
        Credential::LoginProvider("hers".into()),
        Credential::Host(HostId(2)),
        Credential::ChapAccount("u".into()),
    ];
    assert_eq!(orphans(&map), expected);

    // She can change the password as its user, so only another admin's reset ends the entry.
    change_password(&mut map, "bob");
    assert_eq!(orphans(&map), expected);
    let again = reset(&map, "bob");
    issue(&mut map, &root(), again);
    assert!(!orphans(&map).contains(&bobs_password));
    assert!(map.creators.keys().all(|it| map.creator_of(it).is_some()), "no creator outlives its credential");
}

/// Each case gives alice another identity. With it she creates the admin mallory, who creates two tokens and is removed.
#[test]
fn a_chain_leads_through_every_kind_of_credential_and_survives_the_removal_of_its_links() {
    type Disguise = fn(&mut ClusterMap, &Creator) -> Creator;
    let cases: [(&str, Disguise); 7] = [
        ("herself", |_, alice| alice.clone()),
        ("a token", |map, alice| {
            let NewCredential::ApiToken(mut token) = script() else { unreachable!() };
            token.make_mut().name = "ci".into();
            token.make_mut().hash = TokenHash([9; 32]);
            issue(map, alice, NewCredential::ApiToken(token));
            Creator { token: Some(TokenHash([9; 32])), ..Creator::named("ci", NOW) }
        }),
        ("a user", |map, alice| {
            issue(map, alice, admin("carol"));
            change_password(map, "carol");
            by(local(map, "carol"))
        }),
        ("a password", |map, alice| {
            issue(map, alice, reset(map, "bob"));
            change_password(map, "bob");
            issue(map, &by(local(map, "bob")), reset(map, "bob"));
            by(local(map, "bob"))
        }),
        ("a grant", |map, alice| {
            issue(map, alice, group_grant("friends"));
            member_of("friends")
        }),
        ("the settings of a provider", |map, alice| {
            for (author, claim) in [(alice, "nickname"), (&root(), "name")] {
                let old = map.login_providers["corp"].clone();
                let new = LoginProvider { groups_claim: claim.into(), ..LoginProvider::clone(&old) }.into();
                issue(map, author, NewCredential::ProviderSettings { old, new });
            }
            member_of("it")
        }),
        ("a user whom she has adopted", |map, alice| {
            assert!(adopt(map, alice, &Credential::User(UserId(2))));
            by(local(map, "bob"))
        }),
    ];

    for (name, disguise) in cases {
        let mut map = site(Format::KNOWN);
        issue(&mut map, &root(), admin("bob"));
        let alice = by(local(&map, "alice"));
        let puppet = disguise(&mut map, &alice);
        issue(&mut map, &puppet, admin("mallory"));
        let mallory = by(local(&map, "mallory"));
        issue(&mut map, &mallory, script());
        issue(&mut map, &by_script(), join_token(HERS));
        assert_eq!(orphans(&map), [], "{name}");

        let backdoor = Credential::ApiToken("script".into());
        remove(&mut map, "alice");
        assert!(map.is_orphaned(&backdoor), "{name}");
        assert_eq!(map.check_join_token(HERS, NOW, None), Err(CommandError::NoSuchToken), "{name}");
        assert!(!adopt(&mut map, &mallory, &backdoor) && !adopt(&mut map, &by_script(), &backdoor), "{name}");

        // An orphaned token goes on working, and all that it creates is orphaned too.
        let later = TokenHash([8; 32]);
        issue(&mut map, &by_script(), join_token(later));
        assert!(orphans(&map).contains(&Credential::JoinToken(later)), "{name}");

        remove(&mut map, "mallory");
        assert_eq!(map.creator_of(&backdoor).unwrap().chain.departed(&map), ["mallory", "alice"], "{name}");
    }
}

#[test]
fn an_adoption_clears_one_entry_until_its_adopter_leaves() {
    let mut map = site(Format::KNOWN);
    issue(&mut map, &root(), admin("bob"));
    let alice = by(local(&map, "alice"));
    let bob = by(local(&map, "bob"));
    issue(&mut map, &alice, script());
    issue(&mut map, &by_script(), provider("hers"));
    remove(&mut map, "alice");

    let token = Credential::ApiToken("script".into());
    let stale = root().adopt(&map, token.clone());
    assert!(adopt(&mut map, &bob, &token));
    assert_eq!(run(&mut map, stale), Err(CommandError::MapChanged));
    assert_eq!(orphans(&map), [Credential::LoginProvider("hers".into())]);
    assert_eq!(map.creator_of(&token).unwrap().origin().actor.as_deref(), Some("alice"));

    remove(&mut map, "bob");
    assert!(map.is_orphaned(&token));
}

#[test]
fn a_chain_that_is_too_long_to_store_counts_as_orphaned() {
    let mut map = site(Format::KNOWN);
    let mut creator = by(local(&map, "alice"));
    for number in 0..20 {
        let name = format!("admin-{number}");
        issue(&mut map, &creator, admin(&name));
        creator = by(local(&map, &name));
    }
    let last = Credential::User(UserId(21));
    assert_eq!(map.creator_of(&last).unwrap().chain.names().len(), 16);
    assert!(map.is_orphaned(&last));
}

#[test]
fn all_that_stems_from_version_0_1_is_orphaned_until_it_is_adopted() {
    let mut map = ClusterMap { format: Format::KNOWN, ..site(Format::FIRST) };
    let alice = by(local(&map, "alice"));
    let login = [Credential::User(UserId(1)), Credential::Grant(GrantId(1))];
    let token = Credential::ApiToken("script".into());
    issue(&mut map, &alice, script());
    join(&mut map, ROOTS);
    for credential in [&Credential::JoinToken(ROOTS), &Credential::Host(HostId(2)), &login[0], &token] {
        assert!(orphans(&map).contains(credential), "{credential:?}");
        assert!(!adopt(&mut map, &alice, credential) && !adopt(&mut map, &by_script(), credential));
    }

    assert!(login.iter().all(|it| adopt(&mut map, &root(), it)));
    assert!(!map.is_orphaned(&token));
    assert!(adopt(&mut map, &alice, &Credential::Host(HostId(2))));
}

#[test]
fn a_spent_or_revoked_join_token_is_told_from_an_invented_one_and_from_a_retry() {
    let mut site = site(Format::KNOWN);
    let alice = by(local(&site, "alice"));
    issue(&mut site, &alice, join_token(HERS));
    let misuse = |used_by| Some(Misuse { creator: Some("alice".into()), used_by });
    assert_eq!(site.join_token_misuse(HERS, None), None);
    assert_eq!(site.join_token_misuse(SCRIPT, None), None);

    let mut spent = site.clone();
    let key = join(&mut spent, HERS);
    assert_eq!(spent.join_token_misuse(HERS, Some(key)), None);
    assert_eq!(spent.join_token_misuse(HERS, None), misuse(Some(HostId(2))));

    for change in [
        AccessCommand::DeleteJoinToken { hash: HERS },
        AccessCommand::RotateAdminToken { hash: SCRIPT },
        people(PeopleCommand::RemoveUser { name: "alice".into() }),
    ] {
        for (mut map, used_by) in [(site.clone(), None), (spent.clone(), Some(HostId(2)))] {
            ok(&mut map, Command::Access(change.clone()));
            assert_eq!(map.join_token_misuse(HERS, None), misuse(used_by), "{change:?}");
        }
    }

    for number in 0..=MAX_TOKENS {
        let mut hash = TokenHash([7; 32]);
        hash.0[..8].copy_from_slice(&(number as u64).to_le_bytes());
        issue(&mut site, &root(), join_token(hash));
        ok(&mut site, Command::Access(AccessCommand::DeleteJoinToken { hash }));
    }
    assert_eq!(site.ended_join_tokens.len(), MAX_TOKENS);
}

#[test]
fn an_unconfirmed_upgrade_creates_credentials_as_version_0_1_does() {
    assert_eq!(join_token(HERS).command(Format::FIRST, root()).format(), Format::FIRST);
    let mut map = site(Format::FIRST);
    assert!(map.credentials().eq(site(Format::KNOWN).credentials()));
    ok(&mut map, Command::Access(AccessCommand::RotateAdminToken { hash: SCRIPT }));
    assert!(map.creators.is_empty() && map.ended_join_tokens.is_empty());
}
