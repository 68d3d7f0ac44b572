//! The screen that `berth` shows without arguments.

use clap::Command;

const SCREEN: &str = "\
Berth runs containers on your own hosts, the way Amazon ECS does.

Usage: berth [OPTIONS] <COMMAND>

Daily commands:
  compose up          Deploy the Compose project of this folder
  up NAME .           Build and deploy one web service
  status              Show what is wrong, and its cure
  ps                  List tasks and their hosts
  logs NAME           Show logs; -f follows them
  exec NAME COMMAND   Run a command in a running container
  config set NAME     Change variables and secrets
  history [NAME]      List what was deployed
  rollback [NAME]     Return to the version before
  restart [NAME]      Replace the tasks
  scale NAME COUNT    Change the number of tasks
  down [NAME]         Delete a project or a service; volumes stay

In a project's folder, NAME is a service of its Compose file, and [NAME] is
by default the project.

No cluster yet? `berth dev` starts one here, `berth install` on your hosts.
`berth --help` lists all commands, and `berth COMMAND --help` has examples.";

/// Lets clap print the screen, so that it has the stream and the exit code of any other missing command.
pub(super) fn exit_with_help() {
    Command::new("berth").override_help(SCREEN).arg_required_else_help(true).get_matches();
}

#[cfg(test)]
mod tests {
    use super::SCREEN;

    #[test]
    fn the_screen_fits_a_small_terminal_and_names_commands_that_exist() {
        // The prompt takes the last of 24 lines.
        assert!(SCREEN.lines().count() < 24 && SCREEN.lines().all(|line| line.len() < 80));
        let root = crate::args::command();
        for line in SCREEN.lines().filter(|line| line.starts_with("  ")) {
            assert!(
                line.split_whitespace().next().and_then(|name| root.find_subcommand(name)).is_some(),
                "{line}"
            );
        }
    }
}
