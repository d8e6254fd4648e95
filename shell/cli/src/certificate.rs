//! `holdfast certificate`.

use crate::failure::Failure;
use crate::global::Context;
use crate::output;
use clap::Subcommand;
use holdfast_api::certificate::{
    CERTIFICATE, CertificateStatus, REMOVE_CERTIFICATE, SET_CERTIFICATE, SetCertificate,
};
use std::path::PathBuf;

/// Use your own certificate for the console and the API
#[derive(Subcommand)]
pub enum Certificate {
    /// Install or renew the certificate on all hosts, without a restart
    #[command(after_help = "Examples:
  holdfast certificate set --name hf.example.org --cert chain.pem --key key.pem
  openssl pkey -in encrypted.pem | holdfast certificate set --name hf.example.org --cert chain.pem --key -")]
    Set {
        /// DNS name under which browsers reach the console
        #[arg(long)]
        name: String,
        /// PEM file with the certificate and its intermediate certificates
        #[arg(long, value_name = "FILE")]
        cert: PathBuf,
        /// PEM file with the unencrypted private key, or - for standard input
        #[arg(long, value_name = "FILE")]
        key: PathBuf,
        /// Check the files, but change nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Show the console's address and the installed certificate
    #[command(after_help = "Examples:
  holdfast certificate show
  holdfast certificate show --json | jq .certificate.expires_ms")]
    Show,
    /// Remove the certificate, and return to the cluster's own certificates
    #[command(after_help = "Examples:
  holdfast certificate rm")]
    Rm,
}

impl Certificate {
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Certificate::Set { name, cert, key, dry_run } => {
                let request = SetCertificate { name, chain: read_pem(cert)?, key: read_pem(key)? };
                let old = context.ask(&CERTIFICATE, ())?;
                let replaced = old
                    .certificate
                    .map(|_| format!(" It replaces the certificate of {}.", old.url))
                    .unwrap_or_default();

                let status = context.dry_run(dry_run).send(&SET_CERTIFICATE, (), &request)?;
                let outcome = match dry_run {
                    true => format!("The certificate can be installed.{replaced} Nothing was changed."),
                    false => format!("The certificate is installed.{replaced}"),
                };
                output::done(context.json(), &status, &format!("{outcome}\n{}", describe(&status)))
            }

            Certificate::Show => {
                let status = context.ask(&CERTIFICATE, ())?;
                output::done(context.json(), &status, &describe(&status))
            }

            Certificate::Rm => {
                let done = context.ask(&REMOVE_CERTIFICATE, ())?;
                output::done(context.json(), &done, "The console uses the cluster's own certificates.")
            }
        }
    }
}

fn describe(status: &CertificateStatus) -> String {
    let mut rows = vec![("console", status.url.clone())];
    match &status.certificate {
        None => {
            rows.push(("certificate", "the cluster's own; `holdfast certificate set` installs yours".into()))
        }
        Some(certificate) => rows.extend([
            ("expires", output::time(certificate.expires_ms)),
            ("chain length", certificate.chain_length.to_string()),
            ("SHA-256", certificate.fingerprint.clone()),
        ]),
    }
    output::fields(14, &rows)
}

pub fn read_pem(path: PathBuf) -> Result<String, Failure> {
    let advice = "save PEM as UTF-8; convert DER with `openssl x509 -inform der -in FILE` or `openssl pkey -in FILE`, and \
                  a .pfx file with `openssl pkcs12 -noenc -in FILE`";
    crate::value::read_text_or_advise(&path, advice)
}
