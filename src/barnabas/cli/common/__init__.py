"""Code that the commands share: options, client settings, output, errors and progress bars."""
