//! What an operator can do about a finding: the catalog of steps and known log messages, and their selection.
//!
//! The catalog is the YAML in `catalog/`, which `docs/development/advice.md` describes. [`StepContext`] selects the
//! steps for a cluster's state and withholds those that cost too much, and [`render_steps`] turns them into text. No
//! advice reaches the engine, so none can start or unblock an action.

mod catalog;
mod commands;
mod conditions;
mod cost;
mod custom;
mod messages;
mod parse;
mod placeholders;
mod select;
mod step;
mod talos_settings;
#[cfg(test)]
mod tests;

pub use catalog::{GeneralStep, StepKind, builtin_catalog_errors};
pub use commands::{CommandScope, StepText};
pub use custom::CustomAdvice;
pub use messages::classify_log_message;
pub use placeholders::TemplateVars;
pub use select::{RestoreStep, StepContext, all_step_texts, all_steps_of_rule, restore_steps, steps_of_rule};
pub use step::{Step, render_steps};
pub use talos_settings::{MOVED_TALOS_SETTINGS, MovedTalosSetting};
