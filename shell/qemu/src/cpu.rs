//! Asks QEMU which CPU models and flags it can give a guest on this host. QEMU compares them flag by flag.
//!
//! Source: `query-cpu-definitions` and `query-cpu-model-expansion` in qapi/machine-target.json of QEMU 7.2.

use crate::host::limited_qemu;
use holdfast_vm::{UNUSED_CPU_FLAG, Version};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader, Write};
use std::process::{Child, Stdio};

/// The flags of x86-64-v2 that older models lack. Current Windows and Linux systems do not boot without them.
const REQUIRED_FLAGS: [&str; 2] = ["sse4.2", "popcnt"];
/// The flags that mark the higher levels of x86-64. Atom models have many other flags, but none of these.
const LEVEL_FLAGS: [&str; 3] = ["avx", "avx2", "avx512vl"];
/// The flags that microcode updates and later CPUs remove. A model without these flags is preferred.
const WITHDRAWN_FLAGS: [&str; 3] = ["hle", "rtm", "mpx"];

/// The CPUs that guests can have on this host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CpuSupport {
    /// `Intel`, `AMD`, another vendor's ID, or `emulated`.
    pub vendor: String,
    /// The versioned models that run here, the best one first.
    pub models: Vec<String>,
    pub flags: BTreeSet<String>,
}

/// The version and the CPU support that QEMU has reported.
pub(crate) struct Probe {
    pub version: Option<Version>,
    pub cpu: CpuSupport,
}

/// Runs a QEMU without a machine, and blocks until it has answered. An error has QEMU's message.
pub(crate) fn probe(kvm: bool) -> io::Result<Probe> {
    let mut command = limited_qemu();
    command.args(["-accel", if kvm { "kvm" } else { "tcg" }]);
    command.args("-machine none -nodefaults -no-user-config -display none -qmp stdio".split(' '));
    let mut qemu = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let support = ask(&mut qemu, kvm);
    // The write fails if QEMU has exited. Keep QEMU's input open, because QEMU drops pending commands when its input
    // closes.
    let _input = qemu.stdin.take().inspect(|mut input| _ = writeln!(input, r#"{{"execute":"quit"}}"#));
    let said = qemu.wait_with_output()?.stderr;
    support.map_err(|error| String::from_utf8_lossy(&said).lines().last().map_or(error, io::Error::other))
}

/// Asks a QEMU process, over the monitor protocol (QMP) on its standard streams, for its version and the CPU models that
/// it can run. The models are listed best first.
fn ask(qemu: &mut Child, kvm: bool) -> io::Result<Probe> {
    let (input, output) = qemu.stdin.as_mut().zip(qemu.stdout.as_mut()).ok_or(io::ErrorKind::BrokenPipe)?;
    let mut lines = BufReader::new(output).lines();

    // Sends a command and returns its result. Lines that are no answer, such as events, are skipped.
    let mut call = |command: &str, arguments: Value| {
        input.write_all(format!("{}\n", json!({ "execute": command, "arguments": arguments })).as_bytes())?;
        for line in &mut lines {
            let mut answer: Value = serde_json::from_str(&line?)?;
            if let Some(why) = answer["error"]["desc"].as_str() {
                return Err(io::Error::other(why));
            } else if let Some(result) = answer.get_mut("return") {
                return Ok(result.take());
            }
        }
        Err(io::Error::other(format!("it did not answer {command}")))
    };

    call("qmp_capabilities", json!({}))?;
    let version = version_in(&call("query-version", json!({}))?);
    let definitions = call("query-cpu-definitions", json!({}))?;

    let mut expand = |name: &str| {
        call("query-cpu-model-expansion", json!({ "type": "static", "model": { "name": name } }))
            .map(|mut it| it["model"]["props"].take())
    };
    // The model `max` has every feature that QEMU can offer on this host.
    let host = expand("max")?;
    let vendor_id = host["vendor"].as_str().unwrap_or_default();

    // Models of other vendors stay in the list, because running guests may have them.
    let mut models = Vec::new();
    for name in definitions.as_array().into_iter().flatten().filter_map(runnable) {
        if let Some(rank) = rank(&flags(&expand(name)?)) {
            models.push(((vendor_of(name) == vendor_id, rank), name.to_owned()));
        }
    }
    models.sort_unstable();

    let vendor = match vendor_id {
        _ if !kvm => "emulated",
        "GenuineIntel" => "Intel",
        "AuthenticAMD" => "AMD",
        other => other,
    };
    let cpu = CpuSupport {
        vendor: vendor.into(),
        models: models.into_iter().rev().map(|(_, name)| name).collect(),
        flags: flags(&host),
    };
    Ok(Probe { version, cpu })
}

fn version_in(answer: &Value) -> Option<Version> {
    let part = |name: &str| u16::try_from(answer["qemu"][name].as_u64()?).ok();
    Some(Version { major: part("major")?, minor: part("minor")?, micro: part("micro")? })
}

/// Returns the name of a model that runs here. Only a name with a version means the same in every QEMU.
fn runnable(model: &Value) -> Option<&str> {
    let name = model["name"].as_str()?;
    name.rsplit_once("-v")?.1.parse::<u8>().ok()?;
    (model["unavailable-features"].as_array()?.iter().all(|flag| flag == UNUSED_CPU_FLAG)
        && model["deprecated"] != true)
        .then_some(name)
}

/// Returns the ID of a model's vendor. KVM gives every model the host's, so only the name tells.
///
/// A guest finds the flaws of its CPU by vendor and family, and would miss them in a model of another vendor.
fn vendor_of(model: &str) -> &'static str {
    match model.split(['-', '_']).next() {
        Some("EPYC" | "Opteron") => "AuthenticAMD",
        Some("Dhyana" | "Chengdu") => "HygonGenuine",
        Some("YongFeng" | "Shijidadao") => "  Shanghai  ",
        _ => "GenuineIntel",
    }
}

fn flags(properties: &Value) -> BTreeSet<String> {
    properties
        .as_object()
        .into_iter()
        .flatten()
        .filter(|(_, value)| **value == true)
        .map(|(name, _)| name.clone())
        .collect()
}

/// Returns a higher rank for a better model, and `None` for one that is too old.
fn rank(flags: &BTreeSet<String>) -> Option<(usize, i32)> {
    // The many details of nested virtualisation would favour Intel's models on every host.
    let counted = flags.iter().filter(|flag| !flag.starts_with("vmx-"));
    let rank = counted.map(|flag| if WITHDRAWN_FLAGS.contains(&flag.as_str()) { -1 } else { 1 }).sum();
    let level = LEVEL_FLAGS.iter().filter(|flag| flags.contains(**flag)).count();
    REQUIRED_FLAGS.iter().all(|flag| flags.contains(*flag)).then_some((level, rank))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn avx2_outweighs_any_number_of_other_flags() {
        let of = |more: &str| rank(&more.split(' ').chain(REQUIRED_FLAGS).map(String::from).collect());
        assert!(of("avx avx2") > of("sha-ni gfni clwb umip") && of("avx avx2") > of("avx avx2 rtm"));
    }

    #[test]
    fn a_models_name_tells_its_vendor() {
        let vendors = ["EPYC-Milan-v1", "EPYC-v3", "Opteron_G5-v1", "Icelake-Server-v2"].map(vendor_of);
        assert_eq!(vendors, ["AuthenticAMD", "AuthenticAMD", "AuthenticAMD", "GenuineIntel"]);
    }

    #[test]
    fn the_emulator_offers_versioned_models_that_current_systems_boot_on() {
        let Probe { version, cpu: support } = probe(false).unwrap();
        assert!(version.is_some_and(|version| version.major >= 7), "{version:?}");
        let position = |name| support.models.iter().position(|model| model == name);
        assert!(position("Westmere-v1").unwrap() < position("Nehalem-v1").unwrap(), "{support:?}");
        assert_eq!(["qemu64-v1", "Westmere", "max"].map(position), [None; 3]);
    }
}
