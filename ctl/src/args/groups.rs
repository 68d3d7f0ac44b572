//! Lists the commands of `berth --help` under headings, which clap cannot do by itself.

use clap::Command;

/// The maximum width of help text, however wide the terminal is.
pub(super) const HELP_WIDTH: usize = 110;

/// The headings of the help text, each with its commands. Every heading must end in "commands", because
/// `tools/reference.py` and `tools/debian/manuals.sh` rely on that to find the commands.
const GROUPS: &[(&str, &[&str])] = &[
    (
        "Setup commands",
        &[
            "install",
            "upgrade",
            "uninstall",
            "init",
            "dev",
            "console",
            "profile",
            "env",
            "check",
            "import",
            "completion",
        ],
    ),
    (
        "Deployment commands",
        &[
            "run",
            "up",
            "compose",
            "apply",
            "config",
            "service",
            "task",
            "task-definition",
            "schedule",
            "stack",
        ],
    ),
    ("Project and service commands", &["history", "rollback", "cancel", "restart", "scale", "down"]),
    ("Debugging commands", &["ps", "top", "logs", "exec", "cp", "port-forward", "doctor"]),
    (
        "Monitoring commands",
        &[
            "status",
            "what-if",
            "reservations",
            "events",
            "metric",
            "alarm",
            "notify",
            "rule",
            "monitor",
            "finding",
        ],
    ),
    ("Storage commands", &["image", "volume", "parameter", "secret"]),
    ("Networking commands", &["domain", "acme", "ingress", "load-balancer", "name", "security-group"]),
    ("Host commands", &["instance", "capacity", "host", "disk", "reboot", "join-token", "join", "driver"]),
    (
        "Access commands",
        &["login", "logout", "whoami", "credentials", "sso", "key", "iam", "federation", "token", "audit"],
    ),
    ("Administration commands", &["cluster", "controller", "backup", "rotate", "reconciler"]),
];

/// Replaces the single list of commands in the help of `root` with one list for each group.
pub(super) fn with_grouped_help(root: Command) -> Command {
    let lists: String = GROUPS.iter().map(|(heading, names)| list(&root, heading, names)).collect();
    let style = *root.get_styles().get_header();
    root.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{lists}\
         {style}Global options:{style:#}\n{{options}}{{after-help}}"
    ))
}

/// Renders one group of subcommands as the help text of a dummy command, so that clap styles and wraps it.
fn list(root: &Command, heading: &'static str, names: &[&'static str]) -> String {
    let commands = names.iter().filter_map(|name| Some(summary(name, root.find_subcommand(name)?)));
    let help = Command::new("berth")
        .subcommands(commands.enumerate().map(|(position, command)| command.display_order(position)))
        .subcommand_help_heading(heading)
        .disable_help_flag(true)
        .disable_help_subcommand(true)
        .max_term_width(HELP_WIDTH)
        .help_template("{all-args}")
        .render_help();
    format!("{}\n", help.ansi())
}

/// Copies only what the list shows of a command. Every run of the CLI builds the help, and copying each command with all
/// its subcommands and flags would double the startup time.
fn summary(name: &'static str, command: &Command) -> Command {
    // clap takes only static strings as aliases.
    let aliases = command.get_visible_aliases().map(|alias| &*alias.to_owned().leak());
    Command::new(name).about(command.get_about().cloned().unwrap_or_default()).visible_aliases(aliases)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::command;

    #[test]
    fn the_groups_name_every_visible_command_once() {
        let root = command();
        let visible = root.get_subcommands().filter(|command| !command.is_hide_set());
        let mut visible: Vec<&str> = visible.map(Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, visible);
    }

    #[test]
    fn short_and_long_help_list_each_command_under_its_heading() {
        for help in [command().render_help().to_string(), command().render_long_help().to_string()] {
            for (heading, names) in GROUPS {
                assert!(heading.ends_with(" commands") && !names.is_empty(), "{heading}");
                let (_, rest) = help.split_once(&format!("\n\n{heading}:\n")).expect(heading);
                let lines = rest.lines().take_while(|line| !line.is_empty());
                // A wrapped description continues on a line that is indented further.
                let entries = lines.filter(|line| !line.starts_with("   "));
                let listed: Vec<&str> = entries.filter_map(|line| line.split_whitespace().next()).collect();
                assert_eq!(listed, *names);
            }
            assert!(help.contains("Manage tasks") && help.contains("--cluster <NAME>"), "{help}");
        }
    }
}
