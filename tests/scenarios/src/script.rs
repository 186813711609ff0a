//! A parsed scenario file: its opening comment, and its input lines, each followed by its expected output.
//!
//! The round trip is lossless: the parts and the output, concatenated, reproduce the file byte for byte.

pub(crate) struct ScenarioScript {
    /// Everything before the first input line.
    pub(crate) opening_comment: String,
    /// The input lines in order.
    pub(crate) inputs: Vec<ScenarioInput>,
}

/// One input line.
pub(crate) struct ScenarioInput {
    /// Its number in the file, from 1.
    pub(crate) line_number: usize,
    /// The text after `> `.
    pub(crate) command: String,
    /// The comments and blank lines after its output, up to the next input line.
    pub(crate) trailing_comments: Vec<String>,
}

impl ScenarioScript {
    /// Parses a scenario file.
    ///
    /// # Errors
    /// The file does not start with a comment that states its purpose, or has no input line.
    pub(crate) fn parse(text: &str) -> Result<ScenarioScript, String> {
        let mut script = ScenarioScript { opening_comment: String::new(), inputs: Vec::new() };
        for (index, line) in text.lines().enumerate() {
            if let Some(command) = line.strip_prefix("> ") {
                let input = ScenarioInput {
                    line_number: index + 1,
                    command: command.trim().to_owned(),
                    trailing_comments: Vec::new(),
                };
                script.inputs.push(input);
            } else if let Some(input) = script.inputs.last_mut() {
                // The recorded output is not parsed: the whole file is compared.
                if line.is_empty() || line.starts_with('#') {
                    input.trailing_comments.push(line.to_owned());
                }
            } else {
                script.opening_comment.push_str(line);
                script.opening_comment.push('\n');
            }
        }
        if !script.opening_comment.starts_with("# ") {
            return Err("line 1: a scenario must start with a `# ` comment that states its purpose".to_owned());
        }
        if script.inputs.is_empty() {
            return Err(format!("line {}: the scenario has no input line (starting with `> `)", text.lines().count()));
        }
        Ok(script)
    }

    /// Returns the file's text with `output` after each input line.
    pub(crate) fn render_with_output(&self, output: &[Vec<String>]) -> String {
        let mut text = self.opening_comment.clone();
        for (input, lines) in self.inputs.iter().zip(output) {
            let input_line = std::iter::once(format!("> {}", input.command));
            for line in input_line.chain(lines.iter().cloned()).chain(input.trailing_comments.iter().cloned()) {
                text.push_str(&line);
                text.push('\n');
            }
        }
        text
    }
}
