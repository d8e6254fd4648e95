//! Reads the health data of this host's drives through smartctl(8), and reports it to the control plane.

use holdfast_cluster::{Command, DiskCommand, Smart};
use holdfast_engine::route::disks::DiskPhase;
use holdfast_host::Shared;
use holdfast_types::DiskId;
use serde_json::Value;
use std::collections::BTreeMap;
use std::os::unix::fs::FileTypeExt;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// Interval between two readings of a drive.
const INTERVAL: Duration = Duration::from_secs(60);
/// Interval between two checks for newly opened disks.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum length of a text that comes from a drive.
const MAX_TEXT_CHARS: usize = 64;
/// The bits of an NVMe drive's critical warning (NVM Express Base Specification 2.0, figure 207).
const NVME_TEMPERATURE: u64 = 1 << 1;
const NVME_WARNINGS: [(u64, &str); 4] = [
    (1 << 0, "spare blocks nearly used up"),
    (1 << 2, "reliability degraded"),
    (1 << 3, "read-only"),
    (1 << 4, "power-loss protection failed"),
];
/// The ATA attributes whose value counts the endurance down from 100. Their numbers differ between vendors.
const ATA_ENDURANCE: [&str; 4] =
    ["Wear_Leveling_Count", "Media_Wearout_Indicator", "Percent_Lifetime_Remain", "SSD_Life_Left"];

/// Reports the drives' changes until the host stops. A drive that hangs delays no other.
pub async fn report(shared: Arc<Shared>) -> anyhow::Result<()> {
    let mut readings: BTreeMap<DiskId, JoinHandle<()>> = BTreeMap::new();
    loop {
        sleep(POLL_INTERVAL).await;
        readings.retain(|_, reading| !reading.is_finished());
        // The path of a disk that is not open may lead to another drive.
        let disks = shared.data.partial_disk_status().await.into_iter().flat_map(|status| status.disks);
        for (disk, ..) in disks.filter(|(_, phase, _)| matches!(phase, DiskPhase::Opened { .. })) {
            let shared = shared.clone();
            readings.entry(disk).or_insert_with(|| {
                tokio::spawn(async move {
                    report_one(&shared, disk).await;
                    sleep(INTERVAL).await;
                })
            });
        }
    }
}

/// Returns `None` if nothing was reported. The next reading tries again.
async fn report_one(shared: &Shared, disk: DiskId) -> Option<()> {
    let known = shared.map().disks.get(&disk).filter(|disk| disk.serves())?.clone();
    let outdated = known.wear.smart.clone().map(|last| Smart {
        celsius: None,
        is_hot: false,
        is_outdated: true,
        ..last
    });
    let report = read(&known.path).await.or(outdated)?.news_after(&known.wear)?;
    shared.control.propose(Command::Disk(DiskCommand::ReportSmart { disk, report })).await.ok().map(drop)
}

async fn read(path: &str) -> Option<Smart> {
    let device = tokio::fs::canonicalize(path).await.ok()?;
    tokio::fs::metadata(&device).await.ok().filter(|it| it.file_type().is_block_device())?;
    let drive =
        tokio::task::spawn_blocking(move || holdfast_disk::ciphertext_device(&device).unwrap_or(device));
    let device = drive.await.ok()?;

    let mut smartctl = tokio::process::Command::new("smartctl");
    smartctl.args(["--json", "--info", "--health", "--attributes"]).arg(device);
    // The exit code only repeats what the answer says.
    parse(&serde_json::from_slice(&holdfast_subprocess::output(&mut smartctl).await.ok()?.stdout).ok()?)
}

/// Returns `None` if the drive gives no verdict on its health.
///
/// `answer` is the JSON output of `smartctl`, which has different fields for NVMe, ATA and SCSI drives.
fn parse(answer: &Value) -> Option<Smart> {
    let short = |text: &Value| Some(text.as_str()?.chars().take(MAX_TEXT_CHARS).collect::<String>());
    let has_passed = answer["smart_status"]["passed"].as_bool()?;
    let nvme = &answer["nvme_smart_health_information_log"];
    let attributes = || answer["ata_smart_attributes"]["table"].as_array().into_iter().flatten();

    // Heat is reported apart from the other warnings, because it is no defect of the drive.
    let (hot, failed): (Vec<_>, Vec<_>) = attributes()
        .filter(|it| it["when_failed"] == "now")
        .filter_map(|it| short(&it["name"]))
        .partition(|name| name.contains("Temperature"));
    let nvme_warning_bits = nvme["critical_warning"].as_u64();
    let is_hot_nvme = nvme_warning_bits.unwrap_or(0) & NVME_TEMPERATURE != 0;
    let is_hot_ata = !hot.is_empty();
    // SCSI's warning "specified temperature exceeded" has the sense code 0Bh/01h.
    let sense = &answer["smart_status"]["scsi"];
    let is_hot_scsi = sense["asc"] == 0x0b && sense["ascq"] == 1;
    let is_hot = is_hot_nvme || is_hot_ata || is_hot_scsi;

    // An NVMe drive has one bit for each warning. The others have an overall verdict, which heat alone can fail.
    let is_only_hot = is_hot && failed.is_empty();
    let warnings = match nvme_warning_bits {
        Some(bits) => {
            NVME_WARNINGS.iter().filter(|(bit, _)| bits & bit != 0).map(|(_, text)| (*text).into()).collect()
        }
        None if has_passed || is_only_hot => [].into(),
        None => failed.into_iter().chain(["failure predicted".into()]).collect(),
    };

    // ATA drives state the percentage of their endurance that is left, and the others the percentage that is used.
    let left = attributes()
        .find(|it| ATA_ENDURANCE.iter().any(|name| it["name"] == *name))
        .and_then(|it| it["value"].as_u64());
    let used =
        nvme["percentage_used"].as_u64().or(answer["scsi_percentage_used_endurance_indicator"].as_u64());

    Some(Smart {
        model: short(&answer["model_name"]).or_else(|| short(&answer["scsi_model_name"])).unwrap_or_default(),
        serial: short(&answer["serial_number"]).unwrap_or_default(),
        wear_percent: used
            .or(left.map(|left| 100_u64.saturating_sub(left)))
            .map(|used| u8::try_from(used).unwrap_or(u8::MAX)),
        celsius: answer["temperature"]["current"].as_i64().and_then(|celsius| celsius.try_into().ok()),
        is_hot,
        is_outdated: false,
        warnings,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn heat_alone_is_no_failure() {
        let nvme = |bits: u8| {
            let log = json!({ "critical_warning": bits });
            let smart = parse(
                &json!({ "smart_status": { "passed": false }, "nvme_smart_health_information_log": log }),
            )
            .unwrap();
            (smart.is_hot, Vec::from_iter(smart.warnings))
        };
        assert_eq!([nvme(2), nvme(4)], [(true, vec![]), (false, vec!["reliability degraded".to_owned()])]);
    }

    #[test]
    fn an_ata_drive_names_its_failed_attribute_and_a_silent_drive_has_no_report() {
        let table = json!([{ "name": "Reallocated_Sector_Ct", "when_failed": "now" }, { "name": "Wear_Leveling_Count", "value": 93 }]);
        let smart = parse(
            &json!({ "smart_status": { "passed": false }, "ata_smart_attributes": { "table": table } }),
        )
        .unwrap();
        assert!(
            smart.warnings.contains("Reallocated_Sector_Ct") && smart.wear_percent == Some(7),
            "{smart:?}"
        );
        assert_eq!(parse(&json!({ "model_name": "behind a RAID controller" })), None);
    }
}
