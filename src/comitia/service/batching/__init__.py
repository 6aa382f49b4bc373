"""The rules that decide when a batch of commands is proposed."""
