//! API handlers for the console's certificate, and the task that passes it from the map to the TLS server.

use holdfast_api::certificate::{
    CERTIFICATE, Certificate, CertificateStatus, REMOVE_CERTIFICATE, SET_CERTIFICATE, SetCertificate,
};
use holdfast_api::why::format_utc;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{AccessCommand, Command, ConsoleCertificate, UnixSeconds};
use holdfast_events::AccessAction;
use holdfast_host::Shared;
use holdfast_host::callers::now_seconds;
use holdfast_host::request::{Context, Routes};
use holdfast_host::view::console_url;
use holdfast_net::console_certificate::{CertificateError, Validated, validate};
use holdfast_net::pin::sha256;
use std::net::SocketAddr;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&CERTIFICATE, |ask| certificate(ask.host))
        .on(&SET_CERTIFICATE, |ask| set_certificate(ask.host, ask.body))
        .on(&REMOVE_CERTIFICATE, |ask| remove_certificate(ask.host))
}

async fn certificate(cx: Context) -> Result<CertificateStatus, ApiError> {
    let map = cx.newest_map().await;
    Ok(certificate_status(map.console_certificate.as_deref(), cx.shared.config.api_address()))
}

async fn set_certificate(cx: Context, request: SetCertificate) -> Result<CertificateStatus, ApiError> {
    let certificate = validated(&request)?;
    let name = &certificate.name;
    let until = format_utc(certificate.expires.as_millis());
    let installed = AccessAction::CertificateInstalled { name: name.clone(), until };
    cx.propose(Command::Access(AccessCommand::SetConsoleCertificate {
        certificate: Some(certificate.into()),
    }))
    .await?;
    cx.audit(installed);
    self::certificate(cx).await
}

/// Removes the certificate. Succeeds if none is installed.
async fn remove_certificate(cx: Context) -> Result<(), ApiError> {
    if let Some(old) = &cx.confirmed_map().await?.console_certificate {
        cx.propose(Command::Access(AccessCommand::SetConsoleCertificate { certificate: None })).await?;
        cx.audit(AccessAction::CertificateRemoved { name: old.name.clone() });
    }
    Ok(())
}

/// Serves the certificate of this host's map, until consensus ends.
pub async fn follow_map(shared: &Shared) {
    let mut maps = shared.control.map();
    let certificates = shared.identity.api_certificates();
    let mut served = None;
    while let Ok(wanted) = maps
        .wait_for(|map| map.console_certificate != served)
        .await
        .map(|map| map.console_certificate.clone())
    {
        served = wanted;
        let Some(new) = &served else {
            certificates.remove();
            continue;
        };
        if let Err(error) = certificates.install(&new.name, &new.chain, &new.key) {
            tracing::error!(name = new.name, %error, "cannot serve the console's certificate");
        }
    }
}

fn refusal(error: CertificateError) -> ApiError {
    use CertificateError as E;
    let (field, hint): (_, &str) = match &error {
        E::BadName => ("name", "use a name like hf.example.org, without a port or a wildcard"),
        E::OtherName { .. } => ("name", "use a certificate that has the name in its subjectAltName"),
        E::ChainTooLong | E::Unrelated { .. } => {
            ("chain", "include only the server's certificate and all its intermediate certificates")
        }
        E::BadChain => ("chain", "convert a DER file with `openssl x509 -inform der -in FILE`"),
        E::Expired { at, .. } => {
            ("chain", &format!("it was valid until {}, so renew it", format_utc(at.as_millis())))
        }
        E::NotYetValid { from, .. } => {
            ("chain", &format!("check the host's clock, or wait until {}", format_utc(from.as_millis())))
        }
        E::BadKey | E::EncryptedKey => ("key", "convert it with `openssl pkey -in FILE`"),
        E::UnsupportedKey => ("key", "use RSA with 2048, 3072 or 4096 bits, or ECDSA with P-256 or P-384"),
        E::KeyMismatch => ("key", "use the key with which the certificate was requested"),
    };
    ApiError::new(ErrorKind::Invalid, error.to_string()).hint(hint).field(field)
}

/// Validates the request, and returns the record for the cluster map.
fn validated(request: &SetCertificate) -> Result<ConsoleCertificate, ApiError> {
    let Validated { name, chain, key, valid_from, expires } =
        validate(&request.name, &request.chain, &request.key, UnixSeconds(now_seconds())).map_err(refusal)?;
    Ok(ConsoleCertificate { name, chain, key, valid_from, expires })
}

/// Describes the console of the host that listens on `api`.
fn certificate_status(installed: Option<&ConsoleCertificate>, api: SocketAddr) -> CertificateStatus {
    let fingerprint = |der: &Vec<u8>| sha256(der).map(|byte| format!("{byte:02X}")).join(":");
    let certificate = installed.map(|installed| Certificate {
        name: installed.name.clone(),
        fingerprint: installed.chain.first().map(fingerprint).unwrap_or_default(),
        chain_length: installed.chain.len(),
        expires_ms: installed.expires.as_millis(),
    });
    CertificateStatus { url: console_url(installed, api), certificate }
}
