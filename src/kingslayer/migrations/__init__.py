"""Opens what earlier releases have stored. No other folder names a release.

Stored data is upgraded once, when it is read. If an old file lacks a fact, the upgrade says so in today's terms.
"""
