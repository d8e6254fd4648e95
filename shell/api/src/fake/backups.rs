//! The fake's backups: one target with one backup of a VM. Changes are not stored.

use super::snapshots::DAILY;
use super::vms::a_task;
use super::{FIXED_TIME_MS, Fake, answer};
use crate::backend::Answer;
use crate::backups::{
    AddBackupTarget, Backup, BackupAttempt, BackupSchedule, BackupStatus, BackupTarget, Backups,
    CreateBackup, NewBackupTarget, RestoreBackup, VerifyBackup,
};
use crate::list::{List, ListQuery};
use crate::snapshots::SubjectType;
use crate::tasks::Task;

impl Backups for Fake {
    fn backup_targets(&self, query: ListQuery) -> Answer<'_, List<BackupTarget>> {
        let verified = Some(BackupAttempt { ended_ms: FIXED_TIME_MS, error: None });
        let target = BackupTarget {
            name: "default".into(),
            location: "/mnt/backup".into(),
            repository: "7c1d".repeat(16),
            verified,
            ..BackupTarget::default()
        };
        answer(query.page(vec![target], 12, |target| target.name.clone()))
    }
    fn add_backup_target(&self, request: AddBackupTarget) -> Answer<'_, NewBackupTarget> {
        let target =
            BackupTarget { name: request.name, location: request.location, ..BackupTarget::default() };
        let password = request.password.is_none().then(|| "5eed".repeat(8));
        let created = request.create || password.is_some();
        answer(Ok(NewBackupTarget { target, created, backups: (!created).into(), password }))
    }
    fn remove_backup_target(&self, _: String) -> Answer<'_, ()> {
        answer(Ok(()))
    }
    fn backups(&self, target: String, query: ListQuery) -> Answer<'_, List<Backup>> {
        let (id, subject_type, name) = ("4f2a9c1e".repeat(8), SubjectType::Vm, "web".into());
        let backup = Backup {
            id,
            target,
            subject_type,
            name,
            created_ms: FIXED_TIME_MS,
            sequence: FIXED_TIME_MS / 1000,
            size: 64 << 20,
            scheduled: true,
        };
        answer(query.page(vec![backup], 12, |backup| backup.id.clone()))
    }
    fn create_backup(&self, _: String, request: CreateBackup) -> Answer<'_, Task> {
        answer(Ok(a_task(format!("back up {}", request.name))))
    }
    fn delete_backup(&self, _: String, _: String) -> Answer<'_, ()> {
        answer(Ok(()))
    }
    fn restore_backup(&self, _: String, _: String, request: RestoreBackup) -> Answer<'_, Task> {
        answer(Ok(a_task(format!("restore {}", request.name))))
    }
    fn verify_backup(&self, target: String, _: VerifyBackup) -> Answer<'_, Task> {
        answer(Ok(a_task(format!("verify a backup in target {target}"))))
    }
    fn accept_backup_loss(&self, _: String) -> Answer<'_, ()> {
        answer(Ok(()))
    }
    fn check_backup_target(&self, target: String) -> Answer<'_, Task> {
        answer(Ok(a_task(format!("verify all data in backup target {target}"))))
    }
    fn backup_status(&self, query: ListQuery) -> Answer<'_, List<BackupStatus>> {
        let status = BackupStatus {
            subject_type: SubjectType::Vm,
            name: "web".into(),
            schedule: Some(BackupSchedule { target: "default".into(), schedule: DAILY }),
            last_ms: Some(FIXED_TIME_MS),
            next_ms: Some(FIXED_TIME_MS + 86_400_000),
            attempt: Some(BackupAttempt { ended_ms: FIXED_TIME_MS, error: Some("the share is full".into()) }),
            damage: None,
        };
        answer(query.page(vec![status], 12, |status| status.name.clone()))
    }
    fn schedule_backups(&self, _: String, _: Option<BackupSchedule>) -> Answer<'_, ()> {
        answer(Ok(()))
    }
}
