//! The order of a run: which clusters start, and which rounds run on them.

use crate::cluster::{self, Cluster};
use crate::compare::{Comparison, Round, Side};
use crate::counts::Counts;
use crate::error::BenchError;
use crate::metrics::{self, Stages};
use crate::report::{RowResult, Section};
use crate::row::{Measurement, Protocol, Row, Scale, Volume, median, spread};
use crate::{interrupt, load};
use indicatif::ProgressBar;
use std::path::Path;

/// Duration of a counted round.
const COUNTED_SECONDS: u64 = 2;

/// A cluster to start, and the rows to run on it.
#[derive(Debug)]
pub struct Setup {
    hosts: usize,
    volume: Volume,
    protocols: Vec<Protocol>,
    rows: Vec<Row>,
}

impl Setup {
    /// Returns a setup of each cluster size for the rows that use the filled volume. Every other row gets a host of its
    /// own, so that its segments do not slow down other rows.
    pub fn plan(rows: &[Row], sizes: &[usize], protocols: &[Protocol]) -> Vec<Setup> {
        let (filled, sparse): (Vec<Row>, Vec<Row>) =
            rows.iter().partition(|row| row.volume == Volume::Filled);
        let shared = |&hosts| Setup {
            hosts,
            volume: Volume::Filled,
            protocols: protocols.to_vec(),
            rows: filled.clone(),
        };
        let own = |row: Row| Setup {
            hosts: 1,
            volume: row.volume,
            protocols: vec![Protocol::Nbd],
            rows: vec![row],
        };
        sizes.iter().filter(|_| !filled.is_empty()).map(shared).chain(sparse.into_iter().map(own)).collect()
    }

    /// Returns the number of steps on the progress bar.
    pub fn steps(&self) -> usize {
        self.rows.len() * self.protocols.len()
    }

    fn name(&self, protocol: Protocol) -> String {
        match (self.volume, self.hosts) {
            (Volume::Sparse { .. }, _) => format!("one copy, one host, sparse disk, {protocol}"),
            (Volume::Filled, 1) => format!("one copy, one host, {protocol}"),
            (Volume::Filled, n) => format!("{} copies, {n} hosts, {protocol}", n.min(3)),
        }
    }
}

/// State shared by all workloads of a benchmark run.
pub struct Run<'a> {
    pub folder: &'a Path,
    pub scale: Scale,
    pub can_count: bool,
    pub progress: ProgressBar,
}

impl Run<'_> {
    /// Measures one program against the raw file.
    pub fn measure(&self, binary: &Path, setups: &[Setup]) -> Result<Vec<Section>, BenchError> {
        let raw = self.folder.join("raw").to_string_lossy().into_owned();
        self.progress.set_message("filling the raw file");
        load::fill_raw(&raw, self.scale)?;
        let mut all = Vec::new();
        for setup in setups {
            let mut cluster = self.start(binary, cluster::NETWORKS[0], setup)?;
            self.warm_up(&mut cluster, setup)?;
            let section = |protocol: &Protocol| Section {
                name: setup.name(*protocol),
                copies: setup.hosts.min(3),
                lines: Vec::new(),
                resident: vec![0; setup.hosts],
            };
            let mut sections: Vec<Section> = setup.protocols.iter().map(section).collect();
            for row in &setup.rows {
                self.measure_row(*row, &raw, &mut cluster, &setup.protocols, &mut sections)?;
            }
            all.extend(sections);
        }
        Ok(all)
    }

    /// Adds a row to each protocol's section. Measures the raw file before, between and after the protocols.
    ///
    /// A row is one workload. Running it on a plain file, without Holdfast, gives the baseline for the ratios.
    fn measure_row(
        &self,
        row: Row,
        file: &str,
        cluster: &mut Cluster,
        protocols: &[Protocol],
        sections: &mut [Section],
    ) -> Result<(), BenchError> {
        let on_file = Row { volume: Volume::Filled, ..row };
        let mut raw_rounds = vec![load::raw(file, on_file, self.scale)?];
        let mut results = Vec::new();

        for (&protocol, section) in protocols.iter().zip(&mut *sections) {
            self.progress.inc(1);
            self.show(&section.name, row);

            let metrics_before = metrics::read(cluster);
            let (measured, cpu_us) = self.time(cluster, protocol, row)?;
            let stages = Stages::between(&metrics_before, &metrics::read(cluster)).filter(|_| row.write);

            // Keep the peak of each daemon's resident memory.
            for (peak, now) in section.resident.iter_mut().zip(cluster.usage()) {
                *peak = now.resident.max(*peak);
            }

            results.push((measured, cpu_us, stages, self.count(cluster, protocol, row)?));
            raw_rounds.push(load::raw(file, on_file, self.scale)?);
        }

        let raw_flushed =
            (row.write && row.depth > 1).then(|| load::raw_flushed(file, on_file, self.scale)).transpose()?;
        let raw_spread = spread(&raw_rounds);
        let raw = median(raw_rounds);

        for (section, (measured, cpu_us, stages, counts)) in sections.iter_mut().zip(results) {
            section.lines.push(RowResult {
                row,
                measured,
                raw,
                raw_spread,
                raw_flushed,
                cpu_us,
                counts,
                stages,
            });
        }
        Ok(())
    }

    /// Measures two programs in turn. Both clusters stay up, so that the halves of a round follow each other
    /// closely.
    pub fn compare(
        &self,
        old: &Path,
        new: &Path,
        rounds: u8,
        setups: &[Setup],
    ) -> Result<Vec<Comparison>, BenchError> {
        // The index of each program in a pair of clusters or results.
        const OLD: usize = 0;
        const NEW: usize = 1;

        let mut comparisons = Vec::new();
        for setup in setups {
            let cases = || setup.protocols.iter().flat_map(|p| setup.rows.iter().map(|row| (*p, *row)));
            let mut results: Vec<[Side; 2]> = cases().map(|_| Default::default()).collect();

            // With equal programs, the cluster that started second was often the faster one. The clusters
            // therefore start again in the other order after half of the rounds, unless filling them is slow.
            let half = if setup.volume == Volume::Filled { rounds / 2 } else { 0 };
            // Each part is a range of round numbers, and says whether the new program starts first.
            for (part, swapped) in [(0..half, true), (half..rounds, false)] {
                if part.is_empty() {
                    continue;
                }

                let mut clusters = self.start_pair([old, new], swapped, setup)?;
                for ((protocol, row), sides) in cases().zip(&mut results) {
                    // Count each case only once, in the second part.
                    self.progress.inc(u64::from(!swapped));
                    self.show(&setup.name(protocol), row);

                    // The order alternates, so that a machine that speeds up or slows down favours neither.
                    for round in part.clone() {
                        let order = if round.is_multiple_of(2) { [OLD, NEW] } else { [NEW, OLD] };
                        let is_last_round = round + 1 == rounds;
                        for program in order {
                            let cluster = &mut clusters[program];
                            let side = &mut sides[program];
                            let (measured, cpu_us) = self.time(cluster, protocol, row)?;
                            side.rounds.push(Round { iops: measured.iops, cpu_us });
                            if is_last_round {
                                side.counts = self.count(cluster, protocol, row)?;
                            }
                        }
                    }
                }
            }

            for ((protocol, row), [old, new]) in cases().zip(results) {
                comparisons.push(Comparison { section: setup.name(protocol), row, old, new });
            }
        }
        Ok(comparisons)
    }

    /// Returns a cluster for each program, in the order of `binaries`. If `swapped`, the second starts first.
    fn start_pair(
        &self,
        mut binaries: [&Path; 2],
        swapped: bool,
        setup: &Setup,
    ) -> Result<[Cluster; 2], BenchError> {
        binaries.rotate_left(usize::from(swapped));
        let start = |i: usize| self.start(binaries[i], cluster::NETWORKS[i], setup);
        let mut clusters = [start(0)?, start(1)?];
        clusters.iter_mut().try_for_each(|cluster| self.warm_up(cluster, setup))?;
        clusters.rotate_left(usize::from(swapped));
        Ok(clusters)
    }

    fn show(&self, section: &str, row: Row) {
        self.progress.set_message(format!("{section}: {}", row.name));
    }

    fn start(&self, binary: &Path, network: &'static str, setup: &Setup) -> Result<Cluster, BenchError> {
        self.progress.set_message("starting and filling a cluster");
        let cluster = Cluster::start(binary, self.folder, network, setup.hosts, setup.volume, self.scale)?;
        load::sweep(&cluster.nbd(1), "write", setup.volume, self.scale)?;
        Ok(cluster)
    }

    /// Prepares reads of a sparse volume. Its blocks must have left the daemon's memory, and the daemon must
    /// have had the chance to cache their metadata.
    fn warm_up(&self, cluster: &mut Cluster, setup: &Setup) -> Result<(), BenchError> {
        if setup.volume == Volume::Filled || setup.rows.iter().all(|row| row.write) {
            return Ok(());
        }
        cluster.wait_for_writeback()?;
        load::sweep(&cluster.nbd(1), "read", setup.volume, self.scale)
    }

    /// Runs a timed round. Also returns the daemons' CPU time per request, in microseconds.
    fn time(
        &self,
        cluster: &mut Cluster,
        protocol: Protocol,
        row: Row,
    ) -> Result<(Measurement, f64), BenchError> {
        let used = cluster.cpu();
        let measured = apply(cluster, protocol, row, self.scale)?;
        let spent = cluster.cpu().saturating_sub(used);
        Ok((measured, spent.as_secs_f64() * 1e6 / measured.count.max(1) as f64))
    }

    /// Runs a round that counts system calls and disk requests. Call it directly after a timed round, so that it inherits
    /// about as much pending writeback as it leaves behind.
    fn count(&self, cluster: &mut Cluster, protocol: Protocol, row: Row) -> Result<Counts, BenchError> {
        if !self.can_count {
            return Ok(Counts::default());
        }
        let scale = Scale { seconds: COUNTED_SECONDS, ..self.scale };
        Counts::during(&cluster.pids(), self.folder, || Ok(apply(cluster, protocol, row, scale)?.count))
    }
}

fn apply(
    cluster: &mut Cluster,
    protocol: Protocol,
    row: Row,
    scale: Scale,
) -> Result<Measurement, BenchError> {
    if interrupt::is_requested() {
        return Err(BenchError::Interrupted);
    }
    let measured = match protocol {
        Protocol::Nbd => load::nbd(&cluster.nbd(1), row, scale),
        Protocol::Iscsi => load::login(&cluster.address(1), cluster::VOLUME)
            .and_then(|mut session| load::iscsi(&mut session, row, scale)),
    };
    measured.map_err(|error| cluster.check_alive().err().unwrap_or(error))
}
