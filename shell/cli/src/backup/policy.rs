//! `holdfast backup policy`.

use super::TargetOption;
use super::consent::Consent;
use super::rehearsal::{PlanOptions, plan_text};
use crate::failure::Failure;
use crate::global::Context;
use crate::schedule::{self, Rules};
use crate::{lists, output, value};
use clap::{Args, Subcommand};
use holdfast_api::backup_policies::{
    ADD_BACKUP_POLICY, BACKUP_POLICIES, BackupChange, BackupPolicy, REMOVE_BACKUP_POLICY, SET_BACKUP_POLICY,
};
use holdfast_api::cluster::ObjectType;
use holdfast_api::snapshots::Schedule;
use std::time::Duration;

/// Back up many virtual machines, volumes and images regularly, and delete their old backups
#[derive(Subcommand)]
pub enum Policy {
    /// Add a policy; its first backups start at once
    #[command(after_help = "Examples:
  holdfast backup policy add nightly --all --except scratch --at 02:30 --zone Europe/Berlin --keep-daily 14
  holdfast backup policy add hourly --tag prod --every 1h --keep 24
  holdfast backup policy add offsite --vms db,erp --target s3 --every 7d --keep 8")]
    Add(Settings),
    /// List the policies
    #[command(after_help = "Examples:
  holdfast backup policy ls")]
    Ls,
    /// Show one policy
    #[command(after_help = "Examples:
  holdfast backup policy show nightly")]
    Show {
        /// Policy name
        #[arg(value_parser = value::object)]
        name: String,
    },
    /// Change a policy; the settings that are not given stay
    #[command(after_help = "Examples:
  holdfast backup policy set nightly --keep-yearly 5 --exclude-disks db-2
  holdfast backup policy set nightly --except=
  holdfast backup policy set nightly --except-volumes scratch --except-images installer
  holdfast backup policy set nightly --rehearse weekly
  holdfast backup policy set offsite --add-vms mail --remove-vms erp
  holdfast backup policy set offsite --keep 4 --dry-run

A list replaces the old one, and an empty list clears it. The number 0 ends a rule of the retention.")]
    Set {
        #[command(flatten)]
        settings: Settings,
        #[command(flatten)]
        edits: Box<ListEdits>,
    },
    /// End a policy; its backups stay
    #[command(after_help = "Examples:
  holdfast backup policy rm offsite")]
    Rm {
        /// Policy name
        #[arg(value_parser = value::object)]
        name: String,
        #[command(flatten)]
        consent: Consent,
    },
}

/// The settings of a policy.
#[derive(Args, Clone)]
pub struct Settings {
    /// Policy name
    #[arg(value_parser = value::object)]
    name: String,
    /// Cover all virtual machines, standalone volumes, images and templates, including future ones
    #[arg(long)]
    all: bool,
    /// Virtual machines that --all leaves out
    #[arg(long, value_name = "VM,...", value_delimiter = ',')]
    except: Option<Vec<String>>,
    /// Volumes that --all leaves out
    #[arg(long, value_name = "VOLUME,...", value_delimiter = ',')]
    except_volumes: Option<Vec<String>>,
    /// Images and templates that --all leaves out
    #[arg(long, value_name = "IMAGE,...", value_delimiter = ',')]
    except_images: Option<Vec<String>>,
    /// Cover only these virtual machines
    #[arg(long, value_name = "VM,...", value_delimiter = ',', conflicts_with_all = ["all", "except"])]
    vms: Option<Vec<String>>,
    /// Cover each virtual machine while it has one of these tags
    #[arg(long, visible_alias = "tag", value_name = "TAG,...", value_delimiter = ',', conflicts_with_all = ["all", "except"])]
    tags: Option<Vec<String>>,
    /// Cover these volumes
    #[arg(long, value_name = "VOLUME,...", value_delimiter = ',')]
    volumes: Option<Vec<String>>,
    /// Cover these images and templates
    #[arg(long, value_name = "IMAGE,...", value_delimiter = ',')]
    images: Option<Vec<String>>,
    /// Leave these disks out of the backups of their virtual machines
    #[arg(long, value_name = "VOLUME,...", value_delimiter = ',')]
    exclude_disks: Option<Vec<String>>,
    #[command(flatten)]
    target: TargetOption,
    /// Interval, such as 4h or 7d [default: $interval]
    #[arg(long, value_name = "TIME", value_parser = value::duration)]
    every: Option<Duration>,
    #[command(flatten)]
    rules: Rules,
    #[command(flatten)]
    rehearsals: PlanOptions,
    #[command(flatten)]
    consent: Consent,
}

impl Settings {
    /// Returns `old` with the settings that were given.
    fn applied_to(self, old: BackupPolicy) -> BackupPolicy {
        let list = |given: Option<Vec<String>>, old: Vec<String>| -> Vec<String> {
            given.unwrap_or(old).into_iter().filter(|name| !name.is_empty()).collect()
        };
        let all = self.all || old.all && self.vms.is_none() && self.tags.is_none();
        let every_seconds = self.every.map_or(old.schedule.every_seconds, |every| every.as_secs());
        BackupPolicy {
            name: self.name,
            id: None,
            revision: String::new(),
            target: self.target.target.unwrap_or(old.target),
            schedule: self.rules.applied_to(Schedule { every_seconds, ..old.schedule }),
            all,
            except: list(self.except, if all { old.except } else { Vec::new() }),
            except_volumes: list(self.except_volumes, if all { old.except_volumes } else { Vec::new() }),
            except_images: list(self.except_images, if all { old.except_images } else { Vec::new() }),
            vms: list(self.vms, if all { Vec::new() } else { old.vms }),
            tags: list(self.tags, if all { Vec::new() } else { old.tags }),
            volumes: list(self.volumes, old.volumes),
            images: list(self.images, old.images),
            exclude_disks: list(self.exclude_disks, old.exclude_disks),
            rehearse: self.rehearsals.applied_to(old.rehearse),
        }
    }
}

/// The entries to add to a policy's lists, and to remove from them.
#[derive(Args, Default)]
pub struct ListEdits {
    /// Cover these virtual machines too
    #[arg(long, value_name = "VM,...", value_delimiter = ',')]
    add_vms: Vec<String>,
    /// No longer cover these virtual machines
    #[arg(long, value_name = "VM,...", value_delimiter = ',')]
    remove_vms: Vec<String>,
    /// Cover the virtual machines with these tags too
    #[arg(long, value_name = "TAG,...", value_delimiter = ',')]
    add_tags: Vec<String>,
    /// No longer select virtual machines by these tags
    #[arg(long, value_name = "TAG,...", value_delimiter = ',')]
    remove_tags: Vec<String>,
    /// Cover these volumes too
    #[arg(long, value_name = "VOLUME,...", value_delimiter = ',')]
    add_volumes: Vec<String>,
    /// No longer cover these volumes
    #[arg(long, value_name = "VOLUME,...", value_delimiter = ',')]
    remove_volumes: Vec<String>,
    /// Cover these images and templates too
    #[arg(long, value_name = "IMAGE,...", value_delimiter = ',')]
    add_images: Vec<String>,
    /// No longer cover these images and templates
    #[arg(long, value_name = "IMAGE,...", value_delimiter = ',')]
    remove_images: Vec<String>,
    /// Leave these disks out too
    #[arg(long, value_name = "VOLUME,...", value_delimiter = ',')]
    add_exclude_disks: Vec<String>,
    /// No longer leave these disks out
    #[arg(long, value_name = "VOLUME,...", value_delimiter = ',')]
    remove_exclude_disks: Vec<String>,
}

impl ListEdits {
    fn applied_to(&self, mut policy: BackupPolicy) -> Result<BackupPolicy, Failure> {
        let vms = match policy.all {
            true => ("VMs that the policy leaves out", &mut policy.except, &self.remove_vms, &self.add_vms),
            false => ("VMs that the policy names", &mut policy.vms, &self.add_vms, &self.remove_vms),
        };
        for (what, list, add, remove) in [
            vms,
            ("policy's tags", &mut policy.tags, &self.add_tags, &self.remove_tags),
            (
                "excluded disks",
                &mut policy.exclude_disks,
                &self.add_exclude_disks,
                &self.remove_exclude_disks,
            ),
        ] {
            *list = lists::edited(what, list, None, add, remove)?;
        }

        let BackupPolicy { all, volumes, except_volumes, images, except_images, .. } = &mut policy;
        for (what, named, excepted, add, remove) in [
            ("policy's volumes", volumes, except_volumes, &self.add_volumes, &self.remove_volumes),
            ("policy's images", images, except_images, &self.add_images, &self.remove_images),
        ] {
            if !*all {
                *named = lists::edited(what, named, None, add, remove)?;
                continue;
            }

            // A policy for everything may name volumes too, because it does not cover a VM's disk by itself.
            let (lifted, further): (Vec<_>, Vec<_>) =
                add.iter().cloned().partition(|it| excepted.contains(it));
            *excepted = lists::edited(what, excepted, None, remove, &lifted)?;
            *named = lists::edited(what, named, None, &further, &[])?;
            named.retain(|name| !remove.contains(name));
        }
        Ok(policy)
    }
}

/// Describes what a policy covers, such as `all VMs, volumes and images (except VMs scratch)`.
fn coverage(policy: &BackupPolicy) -> String {
    let list =
        |start: &str, names: &[String]| (!names.is_empty()).then(|| format!("{start} {}", names.join(", ")));
    let exceptions =
        [("VMs", &policy.except), ("volumes", &policy.except_volumes), ("images", &policy.except_images)];
    let exceptions = Vec::from_iter(exceptions.iter().filter_map(|(start, names)| list(start, names)));
    let but =
        if exceptions.is_empty() { String::new() } else { format!(" (except {})", exceptions.join("; ")) };
    let parts = [
        policy.all.then(|| format!("all VMs, volumes and images{but}")),
        list("VMs", &policy.vms),
        list("VMs tagged", &policy.tags),
        list("volumes", &policy.volumes),
        list("images", &policy.images),
    ];
    let parts = Vec::from_iter(parts.into_iter().flatten());
    let without = list(", without disks", &policy.exclude_disks).unwrap_or_default();
    if parts.is_empty() { "nothing".into() } else { parts.join(" and ") + &without }
}

fn saved_text(context: &Context, change: &BackupChange) -> Result<String, Failure> {
    let text = |policy: &BackupPolicy| {
        let what = coverage(policy);
        let when = schedule::text(policy.schedule.clone()) + &plan_text(policy.rehearse);
        format!("Backup policy {} covers {what}. It stores to {} {when}.", policy.name, policy.target)
    };
    let mut said: String = change.policy.iter().map(text).collect();
    let tags = Vec::from_iter(change.policy.iter().flat_map(|policy| &policy.tags));
    if !tags.is_empty() {
        let vms = context
            .block_on(async { Ok(context.client()?.all_pages(&holdfast_api::vms::VMS, ()).await?) })?;
        let unused = tags.into_iter().filter(|tag| vms.iter().all(|vm| !vm.tags.contains(tag)));
        said.extend(unused.map(|tag| format!(" No virtual machine has the tag {tag} now.")));
    }
    Ok(said)
}

fn one_target(context: &Context, option: &TargetOption) -> Result<String, Failure> {
    context.block_on(async { Ok(option.one(&context.client()?).await?) })
}

impl Policy {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Policy::Add(settings) => {
                let schedule = Schedule::default();
                let consent = settings.consent;
                let target = one_target(context, &settings.target)?;
                let new = settings.applied_to(BackupPolicy { target, schedule, ..BackupPolicy::default() });
                consent.change(
                    context,
                    &new.name,
                    |to| to.send(&ADD_BACKUP_POLICY, (), &new),
                    |done| saved_text(context, done),
                )
            }

            Policy::Set { settings, edits } => {
                let read = || find(context, &settings.name);
                context.edit(read, |it| &it.revision, |context, old| set(context, &settings, &edits, old))
            }

            Policy::Show { name } => {
                let policy = find(context, &name)?;
                output::record(context.json(), &policy, COLUMNS, row(policy.clone()), &[])
            }
            Policy::Ls => list(context),
            Policy::Rm { name, consent } => {
                let text = format!("Backup policy {name} is removed. Its backups stay.");
                consent.change(context, &name, |to| to.ask(&REMOVE_BACKUP_POLICY, &name), |_| Ok(text))
            }
        }
    }
}

fn set(context: &Context, settings: &Settings, edits: &ListEdits, old: BackupPolicy) -> Result<(), Failure> {
    let before = coverage(&old);
    let new = edits.applied_to(Settings { name: old.name.clone(), ..settings.clone() }.applied_to(old))?;
    let earlier =
        if coverage(&new) == before { String::new() } else { format!(" Until now, it covered {before}.") };

    let send = |to: &Context| to.send(&SET_BACKUP_POLICY, &new.name, &new);
    settings.consent.change(context, &new.name, send, |change| Ok(saved_text(context, change)? + &earlier))
}

fn find(context: &Context, name: &str) -> Result<BackupPolicy, Failure> {
    context.find(&BACKUP_POLICIES, ObjectType::BackupPolicy, name, |it| it.name.clone())
}

const COLUMNS: [&str; 4] = ["POLICY", "COVERS", "TARGET", "SCHEDULE"];

fn row(it: BackupPolicy) -> [String; 4] {
    [it.name.clone(), coverage(&it), it.target, schedule::text(it.schedule) + &plan_text(it.rehearse)]
}

fn list(context: &Context) -> Result<(), Failure> {
    let all = context.all_pages(&BACKUP_POLICIES, ())?;
    if context.json() {
        return output::json(&all);
    }
    output::table(
        COLUMNS,
        all.into_iter().map(row).collect(),
        "No policies; `holdfast backup policy add` adds one.",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vms_are_added_and_removed_whether_the_policy_names_them_or_its_exceptions() {
        let edits = ListEdits {
            add_vms: vec!["mail".into()],
            remove_vms: vec!["erp".into()],
            ..ListEdits::default()
        };
        let named = BackupPolicy { vms: vec!["db".into(), "erp".into()], ..BackupPolicy::default() };
        let all = BackupPolicy { all: true, except: vec!["mail".into()], ..BackupPolicy::default() };
        let covered = [named, all].map(|policy| coverage(&edits.applied_to(policy).unwrap()));
        assert_eq!(covered, ["VMs db, mail", "all VMs, volumes and images (except VMs erp)"]);
    }

    #[test]
    fn a_policy_for_everything_loses_volumes_and_images_to_its_exceptions() {
        let names = |text: &str| Vec::from_iter(text.split(' ').map(String::from));
        let edits = ListEdits {
            add_volumes: names("db-2 spool"),
            remove_volumes: names("lun scratch"),
            remove_images: names("installer"),
            ..ListEdits::default()
        };
        let old = BackupPolicy {
            all: true,
            volumes: names("lun"),
            except_volumes: names("spool"),
            ..BackupPolicy::default()
        };
        assert_eq!(
            coverage(&edits.applied_to(old).unwrap()),
            "all VMs, volumes and images (except volumes lun, scratch; images installer) and volumes db-2"
        );
    }
}
