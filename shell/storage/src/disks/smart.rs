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
/// The number under which the SSDs of WD and SanDisk have a `Media_Wearout_Indicator` that counts up.
const ATA_RISING_WEAR: u64 = 230;
/// The entry of the ATA device statistics that states the wear in the same way for all vendors (ACS-4, page 07h).
const ATA_WEAR_STATISTIC: &str = "Percentage Used Endurance Indicator";
/// The additional sense code of SCSI's warnings. A predicted failure has another one.
const SCSI_WARNING: u64 = 0x0b;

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
    smartctl.args(["--json", "--info", "--health", "--attributes", "--log=devstat,7"]).arg(device);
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
    let sense = &answer["smart_status"]["scsi"];
    let scsi_warning =
        sense["asc"].as_u64().zip(sense["ascq"].as_u64()).map(|(asc, ascq)| ScsiWarning::of(asc, ascq));
    let is_hot_scsi = scsi_warning == Some(ScsiWarning::Temperature);
    let is_hot = is_hot_nvme || is_hot_ata || is_hot_scsi;

    // An NVMe drive has one bit for each warning. The others have an overall verdict, which heat alone can fail.
    let is_only_hot = is_hot && failed.is_empty();
    let warnings = match nvme_warning_bits {
        Some(bits) => {
            NVME_WARNINGS.iter().filter(|(bit, _)| bits & bit != 0).map(|(_, text)| (*text).into()).collect()
        }
        None if has_passed || is_only_hot || scsi_warning == Some(ScsiWarning::Surroundings) => [].into(),
        None if let Some(text) = short(&sense["ie_string"]).filter(|_| sense["asc"] == SCSI_WARNING) => {
            [text].into()
        }
        None => failed.into_iter().chain(["failure predicted".into()]).collect(),
    };

    Some(Smart {
        model: short(&answer["model_name"]).or_else(|| short(&answer["scsi_model_name"])).unwrap_or_default(),
        serial: short(&answer["serial_number"]).unwrap_or_default(),
        wear_percent: wear_percent(answer).map(|used| u8::try_from(used).unwrap_or(u8::MAX)),
        celsius: answer["temperature"]["current"].as_i64().and_then(|celsius| celsius.try_into().ok()),
        is_hot,
        is_outdated: false,
        warnings,
    })
}

/// The meaning of a sense code for which smartctl fails a SCSI drive (SPC-5, table of additional sense codes).
#[derive(Clone, Copy, PartialEq)]
enum ScsiWarning {
    Temperature,
    /// The warning is about the enclosure, the power, the air or the firmware's signature, or is a test.
    Surroundings,
    Defect,
}

impl ScsiWarning {
    fn of(code: u64, qualifier: u64) -> Self {
        match (code, qualifier) {
            (SCSI_WARNING, 0x01 | 0x0a..=0x0d) => Self::Temperature,
            (SCSI_WARNING, 0x00 | 0x02 | 0x08 | 0x09 | 0x0e..=0x13) | (0x5d, 0xff) => Self::Surroundings,
            _ => Self::Defect,
        }
    }
}

/// Returns the used share of a drive's endurance. An ATA drive may state it twice, and the higher figure counts.
fn wear_percent(answer: &Value) -> Option<u64> {
    fn items(list: &Value) -> impl Iterator<Item = &Value> {
        list.as_array().into_iter().flatten()
    }
    let stated = [
        &answer["nvme_smart_health_information_log"]["percentage_used"],
        &answer["scsi_percentage_used_endurance_indicator"],
    ];
    let statistics = items(&answer["ata_device_statistics"]["pages"]).flat_map(|page| items(&page["table"]));
    let statistics = statistics.filter(|it| it["name"] == ATA_WEAR_STATISTIC).map(|it| &it["value"]);

    // smartctl only guesses the names of an unknown drive's attributes. A value of 0 is not valid.
    let counts_down = |it: &&Value| {
        ATA_ENDURANCE.iter().any(|name| it["name"] == *name)
            && it["id"] != ATA_RISING_WEAR
            && answer["in_smartctl_database"] != false
    };
    let left = items(&answer["ata_smart_attributes"]["table"])
        .filter(counts_down)
        .filter_map(|it| it["value"].as_u64());
    let used = left.filter(|left| *left > 0).map(|left| 100_u64.saturating_sub(left));

    stated.into_iter().chain(statistics).filter_map(Value::as_u64).chain(used).max()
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
    fn a_scsi_drive_fails_only_for_its_own_defects() {
        for (asc, ascq, is_hot, warning) in [
            (0x0b, 0x01, true, None),
            (0x0b, 0x0a, true, None),
            (0x0b, 0x0c, true, None),
            (0x0b, 0x02, false, None),
            (0x0b, 0x10, false, None),
            (0x0b, 0x06, false, Some("its words")),
            (0x5d, 0x10, false, Some("failure predicted")),
            (0x5d, 0xff, false, None),
        ] {
            let scsi = json!({ "asc": asc, "ascq": ascq, "ie_string": "its words" });
            let smart = parse(&json!({ "smart_status": { "passed": false, "scsi": scsi } })).unwrap();
            assert_eq!(
                (smart.is_hot, smart.warnings.first().map(String::as_str)),
                (is_hot, warning),
                "{scsi}"
            );
        }
    }

    #[test]
    fn the_wear_of_an_ata_drive_comes_only_from_figures_with_a_known_meaning() {
        for (id, name, value, is_known, statistic, expected) in [
            (177, "Wear_Leveling_Count", 1, true, None, Some(99)),
            (177, "Wear_Leveling_Count", 1, true, Some(130), Some(130)),
            (177, "Wear_Leveling_Count", 40, true, Some(0), Some(60)),
            (177, "Wear_Leveling_Count", 3, false, None, None),
            (231, "SSD_Life_Left", 0, true, None, None),
            (233, "Media_Wearout_Indicator", 95, true, None, Some(5)),
            (230, "Media_Wearout_Indicator", 1, true, None, None),
            (230, "Media_Wearout_Indicator", 1, true, Some(1), Some(1)),
        ] {
            let answer = json!({
                "in_smartctl_database": is_known,
                "ata_smart_attributes": { "table": [{ "id": id, "name": name, "value": value }] },
                "ata_device_statistics": { "pages": [{ "table": [{ "name": ATA_WEAR_STATISTIC, "value": statistic }] }] },
            });
            assert_eq!(wear_percent(&answer), expected, "{answer}");
        }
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
