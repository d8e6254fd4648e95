//! Tests of placement rules in starts, failovers, maintenance and migrations. Each VM is named by one letter.

use crate::common::{CLOCK, TERMS, all_alive, apply_decision, at, cluster, must_apply, vms_with_copies};
use holdfast_cluster::RuleKind::{Apart, Together};
use holdfast_cluster::*;
use holdfast_director::ha::{predict_failover, unprotected_vms, vms_without_capacity};
use holdfast_director::migration::{Obstacle, command, evacuation};
use holdfast_director::{HostIndex, Leader};
use holdfast_liveness::Liveness;
use holdfast_types::*;

/// A cluster whose hosts hold four VMs each, with its leader.
pub struct Rig {
    pub map: ClusterMap,
    pub leader: Leader,
    pub dead: Vec<u16>,
    pub migrations_fail: bool,
    /// The number of migrations so far, and the most that ran at once.
    pub migrations: (usize, usize),
    now: u64,
}

pub fn only_on(hosts: &[u16]) -> RuleKind {
    RuleKind::OnlyOn(hosts.iter().copied().map(HostId).collect())
}

impl Rig {
    /// Takes a layout such as `ab|c|`, and the VMs that wait for their start.
    pub fn new(layout: &str, waiting: &str) -> Self {
        let mut map = cluster(layout.split('|').count() as _, 3, 3);
        let names =
            Vec::from_iter(layout.matches(char::is_alphabetic).chain(waiting.matches(char::is_alphabetic)));
        vms_with_copies(&mut map, &names, 190, 3);
        let leader = Leader::new(TERMS);
        let mut rig =
            Self { map, leader, dead: Vec::new(), migrations_fail: false, migrations: (0, 0), now: 0 };
        for (names, host) in layout.split('|').zip((1..).map(HostId)) {
            for name in names.chars() {
                let start = VmCommand::Start { vm: rig.vm(name).id, expect: None, host, now: UnixSeconds(0) };
                must_apply(&mut rig.map, Command::Vm(start));
            }
        }
        rig
    }

    pub fn vm(&self, name: char) -> &Vm {
        self.map.vm_named(&name.to_string()).unwrap()
    }

    pub fn settings(&mut self, name: char) -> &mut VmSettings {
        let id = self.vm(name).id;
        self.map.vms.get_mut(&id).unwrap().make_mut().settings_mut()
    }

    /// Adds a rule. The rules are named `r0`, `r1` and so on.
    pub fn try_rule(&mut self, kind: RuleKind, vms: &str, is_strict: bool) -> Result<(), String> {
        let rule = Rule {
            kind,
            vms: vms.chars().map(|name| self.vm(name).history).collect(),
            is_strict,
            ..Rule::default()
        }
        .into();
        let add = PlacementCommand::AddRule { name: format!("r{}", self.map.rules.len()), rule };
        apply(&mut self.map, Command::Placement(add)).map(drop).map_err(|error| error.to_string())
    }

    pub fn rule(mut self, kind: RuleKind, vms: &str, is_strict: bool) -> Self {
        self.try_rule(kind, vms, is_strict).unwrap();
        self
    }

    /// Adds a rule that selects by a tag.
    pub fn tag_rule(mut self, kind: RuleKind, tag: &str, is_strict: bool) -> Self {
        let rule = Rule { kind, is_strict, tags: [tag.into()].into(), ..Rule::default() }.into();
        self.order(PlacementCommand::AddRule { name: format!("r{}", self.map.rules.len()), rule });
        self
    }

    /// Puts each host into the domain that a letter names. A space stands for none.
    fn domains(mut self, letters: &str) -> Self {
        for (letter, host) in letters.chars().zip((1..).map(HostId)) {
            let name = (letter != ' ').then(|| letter.to_string());
            must_apply(&mut self.map, Command::Host(HostCommand::SetFailureDomain { host, name }));
        }
        self
    }

    /// Adds a rule that keeps the VMs in the domains `only_in`, or else in different domains.
    fn domain_rule(mut self, only_in: &str, vms: &str, is_strict: bool) -> Result<Self, String> {
        let rule = Rule {
            kind: if only_in.is_empty() { Apart } else { only_on(&[]) },
            vms: vms.chars().map(|name| self.vm(name).history).collect(),
            is_strict,
            by_domain: only_in.is_empty(),
            domains: only_in.chars().map(String::from).collect(),
            ..Rule::default()
        };
        let name = format!("r{}", self.map.rules.len());
        let add = Command::Placement(PlacementCommand::AddRule { name, rule: rule.into() });
        assert!(!add.is_allowed_in(Format::FIRST));
        apply(&mut self.map, add).map_err(|error| error.to_string())?;
        Ok(self)
    }

    /// Returns the domain of each running VM, in the order of their creation.
    fn rooms(&self) -> String {
        let hosts = self.map.vms.values().filter_map(|vm| Some(&self.map.hosts[&vm.run?.host]));
        hosts.map(|host| host.failure_domain.as_deref().unwrap_or(" ")).collect()
    }

    pub fn tag(mut self, vms: &str, tag: &str) -> Self {
        for name in vms.chars() {
            let labels = LabelChange { add_tags: vec![tag.into()], ..LabelChange::default() }.into();
            let change = VmChange { labels, ..VmChange::default() }.into();
            let vm = self.vm(name).id;
            must_apply(&mut self.map, Command::Vm(VmCommand::Change { vm, change }));
        }
        self
    }

    pub fn order(&mut self, command: PlacementCommand) {
        must_apply(&mut self.map, Command::Placement(command));
    }

    pub fn maintain(&mut self, host: u16, on: bool) {
        must_apply(
            &mut self.map,
            Command::Host(HostCommand::SetMaintenance { host: HostId(host), on, now: CLOCK }),
        );
    }

    pub fn begin_migration(&mut self, name: char, to: u16) {
        let begin = command(&self.map, self.vm(name), HostId(to), CLOCK).unwrap();
        must_apply(&mut self.map, begin);
    }

    pub fn end_migrations(&mut self) {
        let now = UnixSeconds(CLOCK.0 + self.now);
        let moving = Vec::from_iter(self.map.vms.values().filter_map(|vm| Some((vm.id, vm.migration?))));
        self.migrations = (self.migrations.0 + moving.len(), self.migrations.1.max(moving.len()));
        for (vm, Migration { process, task, .. }) in moving {
            if self.migrations_fail {
                must_apply(
                    &mut self.map,
                    Command::Task(TaskCommand::End { task, error: Some("no".into()), now }),
                );
            } else {
                must_apply(&mut self.map, Command::Vm(VmCommand::Switch { vm, process }));
                must_apply(&mut self.map, Command::Vm(VmCommand::Loaded { vm, process, now }));
            }
        }
    }

    /// Lets the leader decide every five seconds, ends the migrations every ten, and returns the layout.
    pub fn run(&mut self, seconds: u64) -> String {
        for _ in 0..seconds / 5 {
            self.now += 5;
            let mut seen = all_alive(&self.map);
            self.dead.iter().for_each(|host| seen.get_mut(&HostId(*host)).unwrap().liveness = Liveness::Dead);
            self.leader.observe_map(at(self.now), &self.map);
            let decision =
                self.leader.decide(at(self.now), UnixSeconds(CLOCK.0 + self.now), &self.map, &seen);
            apply_decision(&mut self.map, &decision);
            if self.now.is_multiple_of(10) {
                self.end_migrations();
            }
        }
        let on = |host: &HostId| {
            let here = self.map.vms.values().filter(|vm| vm.run.is_some_and(|run| run.host == *host));
            String::from_iter(here.map(|vm| vm.name.as_str()))
        };
        Vec::from_iter(self.map.hosts.keys().map(on)).join("|")
    }

    fn obstacle(&self, name: char, to: u16) -> Option<Obstacle> {
        HostIndex::new(&self.map).can_take(self.vm(name), HostId(to)).err()
    }

    fn what_if(&self, host: u16) -> Vec<(Result<HostId, String>, Option<String>)> {
        let voters = Vec::from_iter(self.map.hosts.keys().copied());
        predict_failover(&self.map, &voters, HostId(host), CLOCK)
            .into_iter()
            .map(|it| (it.to, it.breaks))
            .collect()
    }
}

#[test]
fn vms_that_start_in_one_round_keep_their_rules() {
    assert_eq!(Rig::new("uvw|xyz|", "abc").run(5), "uvw|xyz|abc");
    assert_eq!(Rig::new("uvw|xyz|", "abc").rule(Apart, "abc", false).run(5), "uvwc|xyzb|a");
    assert_eq!(
        Rig::new("||", "abc").rule(Together, "abc", false).rule(only_on(&[1]), "c", false).run(5),
        "abc||"
    );
    let mut rig = Rig::new("||", "ab").rule(Apart, "ab", true).rule(only_on(&[3]), "b", true);
    assert_eq!(rig.run(5), "|a|b", "a leaves b its only host");
}

#[test]
fn a_preference_yields_in_a_failover_and_is_mended_when_the_host_returns() {
    let mut rig = Rig::new("a|b|c", "").rule(Apart, "abc", false);
    assert_eq!(rig.what_if(1), [(Ok(HostId(3)), Some("r0".into()))]);
    assert_eq!(vms_without_capacity(&rig.map, CLOCK).count(), 0);
    rig.dead = vec![1];
    assert_eq!(rig.run(60), "|b|ac");
    rig.dead.clear();
    assert_eq!(rig.run(25), "|b|ac");
    assert_eq!(rig.run(60), "a|b|c");
}

#[test]
fn a_strict_rule_keeps_a_vm_off_says_so_and_stops_none() {
    let mut rig = Rig::new("a|b|c", "").rule(Apart, "abc", true);
    assert!(rig.what_if(1)[0].0.as_ref().unwrap_err().starts_with("the strict rule r0 keeps it off n3"));
    assert_eq!(unprotected_vms(&rig.map, &[1, 2, 3].map(HostId), CLOCK).len(), 3);
    rig.dead = vec![1];
    assert_eq!(rig.run(60), "a|b|c");
    let change = RuleChange { is_strict: Some(false), ..RuleChange::default() }.into();
    rig.order(PlacementCommand::ChangeRule { name: "r0".into(), change });
    assert_eq!(rig.run(5), "|b|ac");
    assert_eq!(Rig::new("a|wxyz|", "").rule(only_on(&[2]), "a", true).run(300), "a|wxyz|");
}

#[test]
fn a_group_fails_over_and_is_drained_in_one_piece() {
    for is_failure in [true, false] {
        let mut rig =
            Rig::new("axbc|uv|w", "").rule(Together, "abc", true).rule(only_on(&[1, 2]), "a", false);
        if is_failure {
            rig.dead.push(1)
        } else {
            rig.maintain(1, true)
        }
        assert_eq!(rig.run(120), "|xuv|abcw");
    }
    let leaving = |is_strict| {
        let rig = Rig::new("abc|uv|wx", "").rule(Together, "abc", is_strict);
        evacuation(&rig.map, HostId(1)).iter().filter(|it| it.to.is_ok()).count()
    };
    assert_eq!((leaving(true), leaving(false)), (0, 3));
}

#[test]
fn two_evacuations_and_a_start_in_one_decision_do_not_meet() {
    for (waiting, apart, expected) in [("", "ab", "|b|a"), ("c", "abc", "a|b|c")] {
        let mut rig = Rig::new("a|b|", waiting).rule(Apart, apart, true);
        rig.maintain(1, true);
        rig.maintain(2, true);
        assert_eq!(rig.run(60), expected);
    }
}

#[test]
fn a_manual_migration_keeps_the_rules_and_counts_on_both_its_hosts() {
    let mut rig = Rig::new("a|b|", "").rule(Apart, "ab", false);
    let refused = Some(Obstacle::Rule("r0".into()));
    assert_eq!([rig.obstacle('b', 1), rig.obstacle('b', 3)], [refused.clone(), None]);
    rig.begin_migration('a', 3);
    assert_eq!([rig.obstacle('b', 1), rig.obstacle('b', 3)], [refused.clone(), refused]);

    let rig = Rig::new("ab|xyz|", "").rule(Together, "ab", false);
    assert_eq!([rig.obstacle('a', 2), rig.obstacle('a', 3)], [Some(Obstacle::Group("r0".into())), None]);
    assert_eq!(HostIndex::new(&rig.map).followers(rig.vm('a'), HostId(3)), [rig.vm('b')]);
}

#[test]
fn contradictions_are_refused_in_any_order() {
    for (rules, words) in [
        (vec![(Apart, "ab"), (Together, "abc")], "would keep a and b apart"),
        (vec![(Together, "ab"), (Together, "bc")], "already keeps b together"),
        (vec![(only_on(&[1]), "a"), (only_on(&[2]), "b"), (Together, "ab")], "would leave no host"),
        (vec![(Apart, "abc"), (only_on(&[1, 2]), "abd"), (Together, "cd")], "suffice for 2"),
        (vec![(Apart, "abcd")], "suffice for 3"),
        (vec![(Apart, "aa")], "but has 1"),
        (vec![(only_on(&[9]), "a")], "names no host"),
    ] {
        for last in 0..rules.len() {
            let mut others = rules.clone();
            let (kind, vms) = others.remove(last);
            let mut rig = others
                .into_iter()
                .fold(Rig::new("||", "abcd"), |rig, (kind, vms)| rig.rule(kind, vms, false));
            let error = rig.try_rule(kind, vms, false).unwrap_err();
            assert!(error.contains(words) && rig.map.rules.len() == rules.len() - 1, "{error}");
        }
    }
}

#[test]
fn a_vm_that_is_restored_returns_to_its_rules() {
    let mut rig = Rig::new("||", "a").rule(only_on(&[1]), "a", true);
    must_apply(&mut rig.map, Command::Vm(VmCommand::Delete { vm: VmId(1) }));
    assert_eq!(RuleBook::new(&rig.map).rules[0].vms().count(), 0);
    vms_with_copies(&mut rig.map, &["a"], 190, 3);
    assert_eq!(rig.run(5), "a||");
    assert_eq!(HostIndex::new(&rig.map).rehearsal_host(rig.vm('a')), Ok(HostId(1)));
}

#[test]
fn a_strict_rule_is_a_lack_of_capacity_only_if_memory_would_help() {
    let rig = Rig::new("ab|wxyz|", "").rule(only_on(&[1]), "a", true).rule(only_on(&[1, 2]), "b", true);
    assert_eq!(Vec::from_iter(vms_without_capacity(&rig.map, CLOCK).map(|(_, vm)| vm.name)), ["b"]);
}

#[test]
fn the_later_of_two_simultaneous_placements_cannot_break_a_strict_rule() {
    let is_refused = |rig: &Rig, late: Command| match apply(&mut rig.map.clone(), late) {
        Ok(_) => false,
        Err(CommandError::BreaksRule { .. }) => true,
        Err(other) => panic!("{other}"),
    };
    for (layout, kind, is_strict, migrations, starts) in [
        ("a|b||", Apart, true, [true, false], [true, false]),
        ("a|b||", Apart, false, [false; 2], [false; 2]),
        ("ab|||", Together, true, [false, true], [false; 2]),
    ] {
        let mut rig = Rig::new(layout, "c").rule(kind, "abc", is_strict);
        let hosts = [3, 4].map(HostId);
        let late = hosts.map(|to| command(&rig.map, rig.vm('b'), to, CLOCK).unwrap());
        rig.begin_migration('a', 3);
        assert_eq!(late.map(|late| is_refused(&rig, late)), migrations, "{layout}");
        let start =
            |host| Command::Vm(VmCommand::Start { vm: rig.vm('c').id, expect: None, host, now: CLOCK });
        assert_eq!(hosts.map(|host| is_refused(&rig, start(host))), starts, "{layout}");
    }
}

#[test]
fn starts_moves_predictions_and_failovers_all_obey_a_tag_that_came_after_its_rule() {
    let mut rig = Rig::new("a||", "b").tag_rule(only_on(&[2]), "licence", true).tag("ab", "licence");
    assert_eq!(rig.run(120), "|ab|");
    assert!(matches!(rig.obstacle('a', 3), Some(Obstacle::Rule(_))));
    let late: Command = command(&rig.map, rig.vm('a'), HostId(3), CLOCK).unwrap();
    assert!(matches!(apply(&mut rig.map.clone(), late), Err(CommandError::BreaksRule { .. })));

    let predicted = predict_failover(&rig.map, &[1, 2, 3].map(HostId), HostId(2), CLOCK);
    assert_eq!(Vec::from_iter(predicted.iter().map(|it| it.to.is_err())), [true, true]);
    rig.dead.push(2);
    assert_eq!(rig.run(300), "|ab|", "neither starts elsewhere");
}

#[test]
fn a_contradiction_through_a_tag_is_reported_and_the_migrations_end() {
    let rig = || Rig::new("ab|c|d", "").tag("abc", "t").tag("cd", "u");
    let all = || Rig::new("abcd||", "").tag("abcd", "t");
    for (mut rig, members, words) in [
        (all().tag_rule(Apart, "t", false), vec!["abcd"], "suffice for 3"),
        (
            rig().tag_rule(Together, "t", false).tag_rule(Together, "u", false),
            vec!["abc", "d"],
            "r1 leaves out c",
        ),
        (rig().tag_rule(Apart, "t", false).rule(Together, "ab", false), vec!["ac", "ab"], "r0 leaves out b"),
        (rig().tag_rule(Together, "t", false).rule(Apart, "ab", false), vec!["ac", "ab"], "r0 leaves out b"),
        (
            rig().tag_rule(only_on(&[1]), "u", false).rule(only_on(&[2]), "c", false),
            vec!["cd", "c"],
            "no host for c",
        ),
    ] {
        let book = RuleBook::new(&rig.map);
        let names = book.rules.iter().map(|bound| String::from_iter(bound.vms().map(|vm| vm.name.as_str())));
        assert_eq!(Vec::from_iter(names), members);
        let conflicts = holdfast_director::outlook::rule_conflicts(&rig.map, rig.vm('c')).join(" ");
        assert!(conflicts.contains(words), "{conflicts}");

        rig.run(600);
        let migrations = rig.migrations.0;
        rig.run(600);
        assert_eq!(rig.migrations.0, migrations, "{words}");
    }
}

#[test]
fn a_deletion_names_the_rules_that_lose_a_vm_or_a_host() {
    use holdfast_director::references::{to_host, to_subject};
    let rig =
        Rig::new("ab||", "").rule(only_on(&[1, 2]), "a", true).tag_rule(Apart, "t", false).tag("a", "t");
    let losses = to_subject(&rig.map, Subject::Vm(rig.vm('a').id));
    let is_inherited = losses.iter().map(|it| (it.name.as_str(), it.text.contains("selects by tag")));
    assert_eq!(Vec::from_iter(is_inherited), [("r0", false), ("r1", true)]);
    assert_eq!(to_subject(&rig.map, Subject::Vm(rig.vm('b').id)), []);
    assert_eq!([2, 3].map(|host| to_host(&rig.map, HostId(host)).len()), [1, 0]);
}

#[test]
fn tags_in_rules_and_changes_of_networks_wait_for_the_upgrade() {
    let rule = Rule { tags: ["t".into()].into(), ..Rule::default() }.into();
    let change = RuleChange { add_tags: ["t".into()].into(), ..RuleChange::default() }.into();
    for command in [
        Command::Placement(PlacementCommand::AddRule { name: "r".into(), rule }),
        Command::Placement(PlacementCommand::ChangeRule { name: "r".into(), change }),
        Command::Network(NetworkCommand::Change { name: "n".into(), change: Default::default() }),
    ] {
        assert!(!command.is_allowed_in(Format::FIRST), "{command:?}");
    }
    let failure = TaskCommand::failure(Format::FIRST, TaskId(1), "no".into(), "no-space", CLOCK);
    assert!(Command::Task(failure).is_allowed_in(Format::FIRST));
}

#[test]
fn rules_by_domain_decide_starts_and_moves_and_follow_the_names() {
    for (layout, waiting, domains, only_in, expected) in [
        ("|||", "ab", "xxyy", "", ["xy", "yx"]),
        ("a|b||", "", "xxyy", "", ["xy", "yx"]),
        ("a|||b", "", "xxy ", "", ["xy", "xy"]),
        ("|||", "ab", "xxyy", "x", ["xx", "xx"]),
        ("a|b||", "", "xxyy", "y", ["yy", "yy"]),
    ] {
        for is_strict in [false, true] {
            let mut rig =
                Rig::new(layout, waiting).domains(domains).domain_rule(only_in, "ab", is_strict).unwrap();
            rig.run(300);
            assert!(expected.contains(&rig.rooms().as_str()), "{layout} {only_in}: {}", rig.rooms());
        }
    }

    let mut rig = Rig::new("a||", "").domains("xyz").domain_rule("x", "a", true).unwrap().domains("yxz");
    assert_eq!(rig.run(300), "|a|");
    let rig = rig.domains("yyz");
    let book = RuleBook::new(&rig.map);
    assert!(book.conflicts(&rig.map, &book.rules[0])[0].contains("would leave no host"));
}

#[test]
fn a_preference_yields_to_a_lost_domain_and_is_mended_after_its_return() {
    for (only_in, layout, kept) in [("", "a|b||", "xy"), ("x", "ab|||", "xx")] {
        let mut rig = Rig::new(layout, "").domains("xyyy").domain_rule(only_in, "ab", false).unwrap();
        rig.dead = vec![1];
        let during = rig.run(300);
        assert_eq!(rig.rooms(), "yy");
        assert!(!only_in.is_empty() || !during.contains("ab"), "they still avoid each other's host");
        assert!(!RuleBook::new(&rig.map).rules[0].offenders(&rig.map).is_empty());

        rig.dead.clear();
        rig.run(300);
        assert!([kept, "yx"].contains(&rig.rooms().as_str()), "{}", rig.rooms());
        assert!(RuleBook::new(&rig.map).rules[0].offenders(&rig.map).is_empty());
    }
}

#[test]
fn a_strict_rule_by_domain_limits_migrations_failovers_and_maintenance() {
    let mut rig = Rig::new("a||b|", "").domains("xxyy").domain_rule("", "ab", true).unwrap();
    assert_eq!([rig.obstacle('a', 2), rig.obstacle('a', 4)], [None, Some(Obstacle::Rule("r0".into()))]);
    assert_eq!(rig.what_if(1), [(Ok(HostId(2)), None)]);
    let stale: Command = command(&rig.map, rig.vm('a'), HostId(4), CLOCK).unwrap();
    assert!(matches!(apply(&mut rig.map, stale), Err(CommandError::BreaksRule { .. })));

    rig.maintain(1, true);
    assert_eq!(rig.run(60), "|a|b|");
    rig.maintain(2, true);
    assert_eq!(rig.run(60), "|a|b|");
}

#[test]
fn a_rule_needs_its_domains() {
    for (domains, only_in, vms, words) in [
        ("xxy", "", "abc", "suffice for 2"),
        ("x  ", "", "ab", "suffice for 1"),
        ("xxy", "xz", "a", "failure domain z"),
    ] {
        let error = Rig::new("||", "abc").domains(domains).domain_rule(only_in, vms, false).err().unwrap();
        assert!(error.contains(words), "{error}");
    }
    let both_in_x = Rig::new("||", "ab").domains("xxy").domain_rule("x", "ab", false).unwrap();
    assert!(both_in_x.domain_rule("", "ab", false).err().unwrap().contains("suffice for 1"));
}
