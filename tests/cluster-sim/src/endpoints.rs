//! Checks that the operator uses each endpoint that changes something, unless it is listed here with a reason.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::collections::BTreeSet;

/// The reasons, each with the endpoints to which it applies.
#[rustfmt::skip]
const NOT_PLAYED: &[(&str, &[&str])] = &[
    ("They change who may log in, and touch no guest.", &[
        "POST /admin-token", "POST /api-tokens", "DELETE /api-tokens/{token}", "POST /grants", "DELETE /grants/{grant}",
        "POST /users", "PATCH /users/{user}", "DELETE /users/{user}", "POST /login", "POST /login-links", "POST /logout",
        "POST /login-providers", "PATCH /login-providers/{provider}", "DELETE /login-providers/{provider}",
        "PUT /me/password", "POST /me/totp-secret", "POST /me/totp/enable", "POST /me/totp/disable",
        "PUT /certificate", "DELETE /certificate", "PUT /login-policy", "DELETE /join-tokens/{token}",
        "POST /credentials/adopt",
    ]),
    ("They would hide or invent the messages that the checks demand.", &[
        "PATCH /alarm-targets/{target}", "DELETE /alarm-targets/{target}", "POST /alarm-targets/{target}/test",
        "POST /alarms/{alarm}/acknowledge", "POST /mutes", "DELETE /mutes/{mute}",
    ]),
    ("They follow a loss or damage that lasts, but each fault of a history passes.", &[
        "POST /disks/{disk}/lost", "POST /hosts/{host}/expel",
        "POST /salvage", "POST /volumes/{volume}/salvage", "POST /volumes/{volume}/resolve",
        "POST /volumes/{volume}/check-differences", "DELETE /backup-targets/{target}/vanished",
    ]),
    ("A history keeps the hosts, disks, pool and backups that its checks know.", &[
        "DELETE /hosts/{host}", "PUT /hosts/{host}/name", "DELETE /disks/{disk}", "POST /pools",
        "DELETE /pools/{pool}", "PUT /pools/{pool}/reclaim", "PATCH /backup-targets/{target}",
        "DELETE /backup-targets/{target}", "DELETE /backup-targets/{target}/backups/{backup}",
    ]),
    ("They need a second cluster, or an earlier version. A script restores a site.", &[
        "POST /backup-targets/{target}/adopt", "POST /backup-targets/{target}/restore", "POST /cluster/upgrade/confirm",
    ]),
    ("The simulated hosts have no bridges, no iSCSI initiators and no remote clients.", &[
        "POST /networks", "PATCH /networks/{network}", "DELETE /networks/{network}", "PATCH /user-network",
        "PUT /chap", "DELETE /chap", "PATCH /volumes/{volume}/clients", "DELETE /volumes/{volume}/reservations",
        "POST /uploads", "PUT /uploads/{upload}", "POST /uploads/{upload}/finish", "DELETE /uploads/{upload}",
    ]),
    ("They change nothing, or only a label.", &[
        "POST /import-fingerprints", "POST /backup-targets/{target}/plan-restore",
        "POST /backup-targets/{target}/show-password", "PATCH /images/{image}",
    ]),
    ("They share their handlers with those for a VM.", &[
        "PUT /volumes/{volume}/snapshot-schedule", "DELETE /volumes/{volume}/snapshot-schedule",
    ]),
    ("They only queue requests that are played for single VMs.", &["POST /vm-batch", "DELETE /vm-batch"]),
    ("Random histories send them, but only after a fault.", &[
        "POST /disks", "POST /hosts/{host}/confirm-off", "POST /hosts/{host}/lost", "POST /domains/{domain}/lost",
    ]),
    ("Each installation sends it, but inside TLS.", &["POST /join"]),
];

/// Compares the OpenAPI document with the first lines of the requests that were really sent.
pub fn check(document: &Value, requests: &BTreeSet<String>) -> Result<()> {
    let mut unplayed = BTreeSet::new();
    for (path, methods) in document["paths"].as_object().context("the API has no description")? {
        for (method, _) in methods.as_object().into_iter().flatten().filter(|(method, _)| *method != "get") {
            let endpoint = format!("{} {path}", method.to_uppercase());
            if !requests.iter().any(|request| is_for(request, &endpoint)) {
                unplayed.insert(endpoint.replace("/v1", ""));
            }
        }
    }

    let listed = NOT_PLAYED.iter().flat_map(|(_, endpoints)| *endpoints);
    let needless = Vec::from_iter(listed.filter(|endpoint| !unplayed.remove(**endpoint)));
    ensure!(
        unplayed.is_empty(),
        "not-played: add an operation, or a reason in {}, for {unplayed:?}",
        file!()
    );
    ensure!(needless.is_empty(), "not-played: {} lists {needless:?}, which are played or gone", file!());
    Ok(())
}

fn is_for(request: &str, endpoint: &str) -> bool {
    let request = request.trim_end_matches(" HTTP/1.1").split('?').next().unwrap_or_default();
    let has_same_depth = request.split('/').count() == endpoint.split('/').count();
    has_same_depth
        && request
            .split('/')
            .zip(endpoint.split('/'))
            .all(|(sent, part)| sent == part || part.starts_with('{'))
}
