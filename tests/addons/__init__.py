"""The tests of the add-ons, in one folder for each."""
