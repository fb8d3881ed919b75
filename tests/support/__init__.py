"""Servers, systems and clusters that the tests of several folders share."""
