"""Tests of a user's lock, election or claim library, and of whole job queues."""
