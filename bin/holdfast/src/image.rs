//! `holdfast image`.

use crate::failure::Failure;
use crate::global::Context;
use crate::{output, task, value};
use clap::Subcommand;
use holdfast_api::images::{self, AddImage};
use holdfast_api::size::show;
use std::path::PathBuf;

/// Keep images that virtual machines are made from
#[derive(Subcommand)]
pub enum Image {
    /// Make an image of a file, of what is behind a URL, or of a distribution's own
    #[command(after_help = "Examples:
  holdfast image add debian-13
  holdfast image add windows server.vhdx
  holdfast image add own https://images.example/own.qcow2 --checksums https://images.example/SHA256SUMS

A file is raw, qcow2, vmdk or vhdx and lies on the host of the node that is asked; behind a URL it is raw or qcow2.")]
    Add {
        /// Its name: 1 to 63 of a-z, 0-9 and inner hyphens. Alone: that of a distribution's image
        #[arg(value_parser = value::name)]
        name: String,
        /// The file or URL
        source: Option<String>,
        /// What it has to sum to: sha256: or sha512: and the digits
        #[arg(long, requires = "source")]
        checksum: Option<String>,
        /// The URL of a published list of checksums that has it
        #[arg(long, requires = "source", conflicts_with = "checksum", value_name = "URL")]
        checksums: Option<String>,
        /// The pool [default: default]
        #[arg(long, value_parser = value::name)]
        pool: Option<String>,
    },
    /// List the images
    #[command(after_help = "Examples:
  holdfast image ls
  holdfast --json image ls | jq -r '.[].name'")]
    Ls,
    /// Delete an image; the virtual machines made from it stay
    #[command(after_help = "Examples:
  holdfast image rm debian
  holdfast image rm debian --yes")]
    Rm {
        /// Its name
        #[arg(value_parser = value::name)]
        name: String,
        /// Do not ask; needed where no terminal is
        #[arg(long, short)]
        yes: bool,
    },
}

impl Image {
    /// Runs it.
    pub fn run(self, context: &Context) -> Result<(), Failure> {
        match self {
            Image::Add { name, source, checksum, checksums, pool } => {
                let client = context.client()?;
                let source = source.map(absolute_source).transpose()?;
                let request = AddImage { name: name.clone(), source, checksum, checksums, pool };
                let done = context.block_on(async {
                    let making = client.add_image(&request).await?;
                    task::follow(&client, making.id, context.json()).await
                })?;
                if context.json() {
                    output::json(&done)
                } else {
                    output::line(&format!("Image {name} is made."))
                }
            }
            Image::Ls => {
                let all = context.call(|c| async move { c.images().await })?;
                if context.json() {
                    return output::json(&all);
                }
                let row = |image: &images::Image| {
                    let state =
                        image.task.map_or_else(|| "ready".into(), |task| format!("made by task {task}"));
                    [image.name.clone(), show(image.size), state, output::time(image.created_ms)]
                };
                let empty = "No images; `holdfast image add NAME FILE` makes one.";
                output::table(["IMAGE", "SIZE", "STATE", "MADE"], all.iter().map(row).collect(), empty)
            }
            Image::Rm { name, yes } => {
                crate::volume::require_confirmation(yes, &name, &format!("This deletes image {name}."))?;
                let asked = name.clone();
                let done = context.call(|c| async move { c.delete_image(&asked).await })?;
                output::done(context.json(), &done, &format!("Image {name} is deleted."))
            }
        }
    }
}

/// A file as the daemon finds it, which works in another folder.
fn absolute_source(source: String) -> Result<String, Failure> {
    if images::is_url(&source) {
        return Ok(source);
    }
    let path = PathBuf::from(&source);
    let path = std::path::absolute(&path).map_err(|error| Failure::File { path, source: error })?;
    Ok(path.to_string_lossy().into_owned())
}
