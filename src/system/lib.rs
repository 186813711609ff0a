//! Access to the machine that defib runs on: clocks, files, secrets, users and listening sockets.

pub mod clock;
pub mod input_file;
pub mod listener;
pub mod operator_name;
pub mod own_delay;
pub mod private_files;
pub mod secret;
pub mod subsystem_health;
pub mod timeout_clock;
pub mod wall_clock;
