//! Tests of backups, with real daemons and real targets.

mod basics;
mod files;
mod histories;
mod policies;
mod rehearsals;
mod restores;
mod site;
mod targets;

/// Returns the first row of `backup status` for the object with this name.
fn status(cluster: &holdfast_tests::cluster::Cluster, name: &str) -> serde_json::Value {
    let all = cluster.json(1, &["backup", "status"]);
    all.as_array().into_iter().flatten().find(|row| row["name"] == name).cloned().unwrap_or_default()
}
