//! Tests of what an operator uses: `./x`, the command line, the API, the console, alarms and metrics.

mod advice;
mod alarms;
mod api;
mod authentication;
mod cli;
mod console;
mod console_forms;
mod console_login;
mod diagnose;
mod documented;
mod first_minutes;
mod guard;
mod management;
mod metrics_and_log;
mod monitoring;
mod recording;
mod saved_files;
mod single_sign_on;
mod stats;
mod why;
