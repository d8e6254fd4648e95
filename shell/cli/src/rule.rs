//! `holdfast rule`.

use crate::failure::Failure;
use crate::global::Context;
use crate::{lists, output, value};
use clap::{ArgGroup, Args, Subcommand};
use holdfast_api::placement::{
    ADD_RULE, AddRule, CHANGE_RULE, ChangeRule, DELETE_RULE, PlacementRule, RULE, RULES, RuleKind,
};
use holdfast_types::text::name_some;

/// Number of names in a cell of the list.
const LISTED_NAMES: usize = 4;

/// Keep virtual machines apart, together, or on certain hosts
#[derive(Subcommand)]
pub enum Rule {
    /// Add a placement rule; running virtual machines migrate to keep it
    #[command(after_help = "Examples:
  holdfast rule add dcs --apart dc1,dc2
  holdfast rule add shop --together web,cache
  holdfast rule add licence --vms sql1 --only-on alpha,beta --strict
  holdfast rule add spread --apart --tags web
  holdfast rule add oracle --tags oracle --only-on alpha,beta
  holdfast rule add rooms --apart dc1,dc2 --by-domain
  holdfast rule add home --tags erp --only-in room-a

Without --strict, a machine starts against the rule if no other host can take it. That raises an
alarm, and a migration mends the rule later. No rule ever stops a running machine.")]
    Add(Add),
    /// List the placement rules
    #[command(after_help = "Examples:
  holdfast rule ls
  holdfast --json rule ls | jq -r '.[] | select(.broken) | .name'")]
    Ls,
    /// Show a placement rule, and why it is broken
    #[command(after_help = "Examples:
  holdfast rule show dcs")]
    Show {
        /// Rule name
        #[arg(value_parser = value::object)]
        name: String,
    },
    /// Change a rule's virtual machines, tags, hosts, domains or strictness
    #[command(after_help = "Examples:
  holdfast rule set dcs --add-vms dc3
  holdfast rule set licence --add-hosts gamma --remove-hosts alpha
  holdfast rule set licence --no-strict")]
    Set(Set),
    /// Delete a placement rule; its virtual machines stay where they are
    #[command(after_help = "Examples:
  holdfast rule rm dcs
  holdfast rule rm dcs --yes")]
    Rm {
        /// Rule name
        #[arg(value_parser = value::object)]
        name: String,
    },
}

/// The arguments of `rule add`.
#[derive(Args)]
#[command(group(ArgGroup::new("demand").required(true)))]
#[command(group(ArgGroup::new("selection").multiple(true)))]
pub struct Add {
    /// Rule name: 1 to 63 characters from a-z, 0-9 and inner hyphens
    #[arg(value_parser = value::name)]
    name: String,
    /// Run each of these virtual machines, and of those with --tags, on another host
    #[arg(long, value_name = "VMS", value_delimiter = ',', num_args = 0..=1, group = "demand")]
    apart: Option<Vec<String>>,
    /// Run these virtual machines, and those with --tags, on the same host
    #[arg(long, value_name = "VMS", value_delimiter = ',', num_args = 0..=1, group = "demand")]
    together: Option<Vec<String>>,
    /// Run the machines of --vms and --tags on these hosts
    #[arg(long, value_name = "HOSTS", value_delimiter = ',', group = "demand", requires = "selection")]
    only_on: Vec<String>,
    /// Run the machines of --vms and --tags in these failure domains
    #[arg(long, value_name = "DOMAINS", value_delimiter = ',', group = "demand", requires = "selection")]
    only_in: Vec<String>,
    /// With --apart, run each machine in another failure domain
    #[arg(long, conflicts_with_all = ["together", "only_on", "only_in"])]
    by_domain: bool,
    /// The virtual machines for --only-on or --only-in
    #[arg(long, value_name = "VMS", value_delimiter = ',', conflicts_with_all = ["apart", "together"], group = "selection")]
    vms: Vec<String>,
    /// Also select each virtual machine while it has one of these tags
    #[arg(long, value_name = "TAGS", value_delimiter = ',', group = "selection")]
    tags: Vec<String>,
    /// Keep a machine off rather than start it against the rule, even after a host failure
    #[arg(long)]
    strict: bool,
    /// Show what would happen, without changing anything
    #[arg(long)]
    dry_run: bool,
}

/// The arguments of `rule set`.
#[derive(Args, Clone)]
#[command(group(ArgGroup::new("change").required(true).multiple(true)))]
pub struct Set {
    /// Rule name
    #[arg(value_parser = value::object)]
    name: String,
    /// Replace the virtual machines
    #[arg(long, value_name = "VMS", value_delimiter = ',', group = "change")]
    vms: Option<Vec<String>>,
    /// Add these virtual machines
    #[arg(long, value_name = "VMS", value_delimiter = ',', group = "change")]
    add_vms: Vec<String>,
    /// Remove these virtual machines
    #[arg(long, value_name = "VMS", value_delimiter = ',', group = "change")]
    remove_vms: Vec<String>,
    /// Replace the tags by which the rule selects virtual machines
    #[arg(long, value_name = "TAGS", value_delimiter = ',', group = "change")]
    tags: Option<Vec<String>>,
    /// Add these tags
    #[arg(long, value_name = "TAGS", value_delimiter = ',', group = "change")]
    add_tags: Vec<String>,
    /// Remove these tags
    #[arg(long, value_name = "TAGS", value_delimiter = ',', group = "change")]
    remove_tags: Vec<String>,
    /// Replace the hosts of an only-on rule
    #[arg(long, alias = "only-on", value_name = "HOSTS", value_delimiter = ',', group = "change")]
    hosts: Option<Vec<String>>,
    /// Add these hosts
    #[arg(long, value_name = "HOSTS", value_delimiter = ',', group = "change")]
    add_hosts: Vec<String>,
    /// Remove the hosts of these names
    #[arg(long, value_name = "HOSTS", value_delimiter = ',', group = "change")]
    remove_hosts: Vec<String>,
    /// Replace the failure domains of a rule that was added with --only-in
    #[arg(long, alias = "only-in", value_name = "DOMAINS", value_delimiter = ',', group = "change")]
    domains: Option<Vec<String>>,
    /// Add these failure domains
    #[arg(long, value_name = "DOMAINS", value_delimiter = ',', group = "change")]
    add_domains: Vec<String>,
    /// Remove these failure domains
    #[arg(long, value_name = "DOMAINS", value_delimiter = ',', group = "change")]
    remove_domains: Vec<String>,
    /// Keep a machine off rather than start it against the rule, even after a host failure
    #[arg(long, group = "change")]
    strict: bool,
    /// Make the rule a preference
    #[arg(long, conflicts_with = "strict", group = "change")]
    no_strict: bool,
    /// Show what would happen, without changing anything
    #[arg(long)]
    dry_run: bool,
}

impl Rule {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Rule::Add(Add {
                name,
                apart,
                together,
                only_on: hosts,
                only_in: domains,
                by_domain,
                vms,
                tags,
                strict,
                dry_run,
            }) => {
                // The kind of the rule follows from the option that lists its VMs.
                let (kind, vms) = if let Some(apart) = apart {
                    (RuleKind::Apart, apart)
                } else if let Some(together) = together {
                    (RuleKind::Together, together)
                } else {
                    (RuleKind::OnlyOn, vms)
                };
                let rule = context.dry_run(dry_run).send(
                    &ADD_RULE,
                    (),
                    &AddRule { name, kind, vms, tags, hosts, domains, by_domain, strict },
                )?;
                print_saved(context, &rule, "added.", dry_run)
            }

            Rule::Ls => {
                let all = context.all_pages(&RULES, ())?;
                if context.json() {
                    return output::json(&all);
                }
                let empty = "No rules; `holdfast rule add NAME --apart VM,VM` adds one.";
                output::table(
                    ["RULE", "KIND", "STRICT", "STATE", "VMS", "HOSTS"],
                    all.iter().map(row).collect(),
                    empty,
                )
            }

            Rule::Show { name } => {
                let rule = context.ask(&RULE, &name)?;
                output::done(context.json(), &rule, &text(&rule))
            }

            Rule::Set(set) => set.run(context),
            Rule::Rm { name } => {
                let done = context.ask(&DELETE_RULE, &name)?;
                output::done(context.json(), &done, &format!("Rule {name} is deleted."))
            }
        }
    }
}

impl Set {
    fn run(self, context: &Context) -> Result<(), Failure> {
        let read = || context.ask(&RULE, &self.name);
        context.edit(read, |rule| &rule.revision, |context, old| self.clone().change(context, old))
    }

    fn change(self, context: &Context, old: PlacementRule) -> Result<(), Failure> {
        let hosts = lists::edited("hosts", &old.hosts, self.hosts, &self.add_hosts, &self.remove_hosts)?;
        let domains =
            lists::edited("domains", &old.domains, self.domains, &self.add_domains, &self.remove_domains)?;
        let change = ChangeRule {
            vms: self.vms,
            add_vms: self.add_vms,
            remove_vms: self.remove_vms,
            tags: self.tags,
            add_tags: self.add_tags,
            remove_tags: self.remove_tags,
            hosts: Some(hosts).filter(|hosts| *hosts != old.hosts),
            domains: Some(domains).filter(|domains| *domains != old.domains),
            strict: (self.strict || self.no_strict).then_some(self.strict),
        };
        let new = context.dry_run(self.dry_run).send(&CHANGE_RULE, &self.name, &change)?;
        let removed = lists::removed_text("VMs", &old.vms, &new.vms)
            + &lists::removed_text("tags", &old.tags, &new.tags)
            + &lists::removed_text("hosts", &old.hosts, &new.hosts)
            + &lists::removed_text("domains", &old.domains, &new.domains);
        print_saved(context, &new, &format!("changed.{removed}"), self.dry_run)
    }
}

fn print_saved(context: &Context, rule: &PlacementRule, outcome: &str, dry_run: bool) -> Result<(), Failure> {
    let said =
        if dry_run { format!("would be {outcome} Nothing was changed.") } else { format!("is {outcome}") };
    output::done(context.json(), rule, &format!("Rule {} {said}\n{}", rule.name, text(rule)))
}

fn kind(rule: &PlacementRule) -> String {
    if rule.by_domain {
        "apart by domain".into()
    } else if !rule.domains.is_empty() {
        format!("only-in {}", rule.domains.join(", "))
    } else {
        output::api_name(&rule.kind)
    }
}

fn row(rule: &PlacementRule) -> [String; 6] {
    let names = |all: &[String]| output::or_dash((!all.is_empty()).then(|| name_some(all, LISTED_NAMES)));
    let strict = if rule.strict { "yes" } else { "no" };
    let state = if rule.broken.is_some() { "broken" } else { "kept" };
    [
        rule.name.clone(),
        kind(rule),
        strict.into(),
        state.into(),
        names(&Vec::from_iter(
            rule.tags.iter().map(|tag| format!("tag {tag}")).chain(rule.vms.iter().cloned()),
        )),
        names(&rule.hosts),
    ]
}

fn text(rule: &PlacementRule) -> String {
    let mut rows = vec![("name", rule.name.clone()), ("kind", kind(rule))];
    rows.extend((!rule.vms.is_empty() || rule.tags.is_empty()).then(|| ("vms", rule.vms.join(", "))));
    if !rule.tags.is_empty() {
        rows.push(("tags", rule.tags.join(", ")));
        rows.push(("members", output::or_dash((!rule.members.is_empty()).then(|| rule.members.join(", ")))));
    }
    rows.extend((rule.kind == RuleKind::OnlyOn).then(|| ("hosts", rule.hosts.join(", "))));
    let strict = match rule.strict {
        true => "yes: a VM stays off rather than start against the rule",
        false => "no: a VM starts against the rule if no other host can take it",
    };
    rows.push(("strict", strict.into()));
    rows.push(("state", rule.broken.as_ref().map_or("kept".into(), |how| format!("broken: {how}"))));
    rows.extend(rule.conflicts.iter().chain(&rule.warnings).map(|warning| ("warning", warning.clone())));
    output::fields(8, &rows)
}
