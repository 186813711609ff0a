//! Access to the machine that defib runs on: clocks, files, secrets, users, child processes and listening sockets.

pub mod child_process;
pub mod clock;
pub mod descriptor_limit;
pub mod host_lock;
pub mod input_file;
pub mod linux;
pub mod listener;
pub mod operator_name;
pub mod private_files;
pub mod scheduling_delay;
pub mod secret;
pub mod subsystem_health;
pub mod timeout_clock;
pub mod wall_clock;
